// This file defines what a host's proxy offers to the load balancers in front of it, and whose forwarded client
// addresses it trusts.

package model

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

// ReadyPath is the path at which a host tells a load balancer whether to send it requests. It answers 200 or 503.
const ReadyPath = "/.well-known/forgeyard/ready"

// BalancersFile is the name of the JSON file that holds a host's [Balancers]. It is in the folder of the keeper, the
// program that runs services on a host.
const BalancersFile = "proxy.json"

// BalancerWaitFile is the name of the file in the keeper's folder that says how long a stopping host keeps serving,
// such as "90s".
const BalancerWaitFile = "balancer-wait"

// ParseBalancerWait reads the duration of [BalancerWaitFile]. It allows at most ten minutes, because systemd forces a reboot
// after 30 minutes, and the services need time to stop.
func ParseBalancerWait(text string) (time.Duration, error) {
	wait, err := time.ParseDuration(text)
	if err != nil || wait < time.Second || wait > 10*time.Minute {
		return 0, fmt.Errorf("%.40q is not a duration from 1s to 10m; write it like 90s", text)
	}
	return wait, nil
}

// Balancers lists the load balancers that a host's proxy trusts to report the client's address.
type Balancers struct {
	// TrustedProxies lists the peers whose forwarding headers are believed: IP addresses, CIDR ranges and the word
	// "private", or only the word "none".
	TrustedProxies []string `json:"trusted_proxies,omitempty"`
	// ProxyProtocol lists the IP addresses and CIDR ranges from which a header of the PROXY protocol is accepted.
	ProxyProtocol []string `json:"proxy_protocol,omitempty"`
}

// TrustedRanges returns the addresses and ranges among TrustedProxies, or an error for an invalid entry.
func (b Balancers) TrustedRanges() (ranges []netip.Prefix, err error) {
	for _, entry := range b.TrustedProxies {
		if entry == "none" && len(b.TrustedProxies) > 1 {
			return nil, errors.New("the value `none` cannot be combined with other entries")
		}
		if entry == "none" || entry == "private" {
			continue
		}
		prefix, err := userinput.ParseRange(entry)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, prefix)
	}
	return ranges, nil
}

// ProxyProtocolRanges returns the entries of ProxyProtocol, or an error for an invalid one.
func (b Balancers) ProxyProtocolRanges() (ranges []netip.Prefix, err error) {
	for _, entry := range b.ProxyProtocol {
		prefix, err := userinput.ParseRange(entry)
		if err != nil {
			return nil, err
		}
		if prefix.Bits() == 0 {
			return nil, fmt.Errorf("%s covers all addresses, which would let every visitor forge their IP address", entry)
		}
		ranges = append(ranges, prefix)
	}
	return ranges, nil
}

// CheckPrefixLengths refuses an entry such as 203.0.113.7/0, whose prefix must be a mistake for /32 or /128. Use it only for new input from an operator,
// because a keeper must keep accepting the settings that it already has. It ignores a list that is invalid.
func (b Balancers) CheckPrefixLengths() error {
	trusted, _ := b.TrustedRanges()
	if err := userinput.CheckPrefixLengths(trusted); err != nil {
		return fmt.Errorf("trusted_proxies: %w", err)
	}
	senders, _ := b.ProxyProtocolRanges()
	if err := userinput.CheckPrefixLengths(senders); err != nil {
		return fmt.Errorf("proxy_protocol: %w", err)
	}
	return nil
}
