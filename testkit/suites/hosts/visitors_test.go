// This file simulates a steady stream of visitors who buy from the test shop.

//go:build hosts

package hosts

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
)

// keepOrdering is a shell script that keeps placing orders in the test shop. It reads the host from the
// file "target". The %d is the starting order number, and the %s is a script that places order $n at host
// $1. That script must set $outcome to "stored" on success, or to "closed" if it gets the maintenance page.
const keepOrdering = `rm -f stop stopped; : >orders; n=%d
(until [ -e stop ]; do
  set -- $(cat target); n=$((n + 1)); began=$(date +%%s%%3N) outcome=failed
  {
    %s
    echo $n $1 $began $(date +%%s%%3N) $outcome >>orders
  } &
  [ -e overlap ] || wait; sleep .2
done; wait; touch stopped) >/dev/null 2>&1 &`

const orderFromScripts = `if ` + visit + `/cgi-bin/order?$n -m 8 --resolve shop.example.org:443:10.0.0.$1 | grep -q stored; then outcome=stored; fi`

// orderAndRead orders with POST, as a form does, and reads a page if that is refused with 503 and Retry-After.
const orderAndRead = `ask() { curl -sS -m 8 --cacert /srv/share/visitors.crt --resolve shop.example.org:443:10.0.0.$1 \
      -w ' %{http_code} %header{retry-after}' "${@:3}" https://shop.example.org$2; }
    case $(ask $1 /cgi-bin/order?$n -dn=$n) in
    stored*) outcome=stored ;;
    *'Down for maintenance'*' 503 '[1-9]*) case $(ask $1 /cgi-bin/orders) in
      *' 200 ') outcome=read-only ;; *'Down for maintenance'*) outcome=closed ;; esac ;; esac`

type visitors struct{ outside *lab }

type order struct {
	id           string
	host         int
	began, ended time.Time
	stored       bool
	closed       bool // closed is set if the visitor got the maintenance page.
	readOnly     bool // readOnly is set if the order was refused, and a page was shown.
}

func (s *oneServer) startVisitors(firstID int) visitors {
	return s.startVisitorsWith(firstID, orderFromScripts)
}

func (s *oneServer) startVisitorsWith(firstID int, placeOrder string) visitors {
	v := visitors{s.outside}
	v.sendTo(s.shell)
	v.outside.run(fmt.Sprintf(keepOrdering, firstID, placeOrder))
	v.awaitMore()
	return v
}

func (v visitors) sendTo(host int) {
	v.outside.run(fmt.Sprint("echo ", host, " >target.new; mv target.new target"))
}

// overlap makes the simulated visitors send their purchases concurrently. A request that the load balancer sends to a
// dead host blocks for 5 s. With sequential requests, the test would be unable to observe a recovery during that time.
func (v visitors) overlap() { v.outside.run("touch overlap") }

// awaitMore waits until four more shop orders in a row have been stored, and returns all orders.
func (v visitors) awaitMore() []order {
	v.outside.await(fmt.Sprintf("test $(tail -n +%d orders | tail -n 4 | grep -c stored) = 4", len(v.orders())+2))
	return v.orders()
}

func (v visitors) stop() []order {
	v.outside.await("touch stop; test -e stopped")
	return v.orders()
}

func (v visitors) orders() (all []order) {
	for line := range strings.Lines(v.outside.root(outside, "cat ~installer/orders")) {
		var o order
		var began, ended int64
		var outcome string
		_, err := fmt.Sscan(line, &o.id, &o.host, &began, &ended, &outcome)
		require.NoError(v.outside.t, err, line)
		o.stored, o.closed, o.readOnly = outcome == "stored", outcome == "closed", outcome == "read-only"
		o.began, o.ended = time.UnixMilli(began), time.UnixMilli(ended)
		all = append(all, o)
	}
	return all
}

func failed(orders []order) []order {
	return slices.DeleteFunc(slices.Clone(orders), func(o order) bool { return o.stored })
}

func acknowledged(orders []order) (ids []string) {
	for _, o := range orders {
		if o.stored {
			ids = append(ids, o.id)
		}
	}
	return ids
}
