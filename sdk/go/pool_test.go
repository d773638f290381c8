package portcullis

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestEachAddressOfANameIsANode(t *testing.T) {
	p, err := newPool([]string{"localhost:1", "127.0.0.9:1", "localhost:1"}, dialer{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	expect := func(ips []string, expected ...string) {
		t.Helper()
		var parsed []netip.Addr
		for _, ip := range ips {
			parsed = append(parsed, netip.MustParseAddr(ip))
		}
		p.setAddresses("localhost:1", addressesOf("localhost:1", parsed))
		if !slices.EqualFunc(p.nodes(), expected, func(n *node, address string) bool { return n.address == address }) {
			t.Errorf("%v did not give %v", ips, expected)
		}
	}
	expect([]string{"127.0.0.1", "127.0.0.2", "::ffff:127.0.0.1"}, "127.0.0.1:1", "127.0.0.2:1", "127.0.0.9:1")
	second := p.nodes()[1]
	expect([]string{"127.0.0.2", "127.0.0.3"}, "127.0.0.2:1", "127.0.0.3:1", "127.0.0.9:1")
	if p.nodes()[0] != second {
		t.Error("an address that remains lost its connection")
	}
	expect([]string{"::1", "127.0.0.1"}, "localhost:1", "127.0.0.9:1")
}

func TestTheFirstIdentityIsKeptUntilAllNodesReportAnother(t *testing.T) {
	var identity clusterIdentity
	all := []*node{{}, {}}
	for i, step := range []struct{ reported, expected string }{{"old", "old"}, {"new", "old"}, {"new", "new"}} {
		identity.observe(all, all[i%2], step.reported)
		if identity.expected() != step.expected || (identity.conflict() != "") != (i == 1) {
			t.Errorf("step %d: %s, %s", i, identity.expected(), identity.conflict())
		}
	}
}

func TestTimeSpentSuspendedCountsTowardsTheAge(t *testing.T) {
	at := func(monotonic, wall int64) clockReading {
		return clockReading{time.Unix(monotonic, 0), time.Unix(wall, 0)}
	}
	if at(10, 10).age(at(11, 15)) != 5*time.Second || at(10, 10).age(at(15, 2)) != 5*time.Second {
		t.Error("the smaller result counted")
	}
}
