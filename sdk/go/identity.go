package portcullis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
)

// clusterIdentity keeps a client with several nodes on one cluster.
//
// The client adopts the identity of the first cluster that responds and sends it with every later call, so that a node of
// another cluster refuses the call. It adopts a new identity only when all nodes report it, as after the cluster was recreated.
type clusterIdentity struct {
	mu       sync.Mutex
	adopted  string
	reported map[*node]string
}

func (c *clusterIdentity) expected() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.adopted, "any")
}

func (c *clusterIdentity) observe(all []*node, from *node, id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id == "" || c.reported[from] == id {
		return
	}
	if c.reported == nil {
		c.reported = map[*node]string{}
	}
	maps.DeleteFunc(c.reported, func(n *node, _ string) bool { return !slices.Contains(all, n) })
	c.reported[from] = id
	if c.adopted == "" || !slices.ContainsFunc(all, func(n *node) bool { return c.reported[n] != id }) {
		c.adopted = id
	}
}

// conflict describes a node that belongs to another cluster, if there is one.
func (c *clusterIdentity) conflict() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n, id := range c.reported {
		if id != c.adopted {
			return fmt.Sprintf("`%s` belongs to cluster %s, not %s: give the endpoints of one cluster only", n.address, id, c.adopted)
		}
	}
	return ""
}
