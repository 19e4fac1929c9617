// This file changes the private address of a running keeper.

package host

import (
	"context"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/local"
)

// ChangeAddress sets KeeperConfig.PrivateAddress of the keeper running in dir, without restarting any
// service. The change lasts until the keeper exits. Until then the keeper also listens on the old address.
func ChangeAddress(ctx context.Context, dir, address string) error {
	ip := net.ParseIP(address)
	if ip == nil || ip.IsUnspecified() {
		return errSetup.Because("%q is not the IP address of a specific network interface", address).Hinted("give one without a port, such as 10.0.0.31")
	}
	probe, err := net.ListenTCP("tcp", &net.TCPAddr{IP: ip})
	if err != nil {
		return errSetup.Wrap(err, "no port can be opened on %s", ip).Hinted("choose one of the addresses that `ip address` lists")
	}
	defer probe.Close()
	raw, err := dialKeeper(ctx, dir)
	if err != nil {
		return errSetup.Wrap(err, "no keeper answers in %s", dir).Hinted("run the command as the keeper's user, with its --dir")
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = raw.Close() })

	conn := local.NewConn(raw)
	var answer local.AddressAnswer
	if err = local.Send(conn, local.Opening{PrivateAddress: ip.String()}); err == nil {
		answer, err = local.Receive[local.AddressAnswer](conn)
	}
	switch {
	case err != nil:
		return errSetup.Wrap(err, "the keeper has not confirmed the address").
			Hinted("if the keeper runs an earlier Forgeyard version, upgrade it first; otherwise restart it")
	case answer.Error != "":
		return errSetup.Because("the keeper has refused the address: %s", answer.Error).Hinted("fix the cause, and repeat the command")
	}
	return nil
}
