// Partitions between members, by the firewall of the test's network namespace.

package integration

import (
	"fmt"
	"os/exec"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/testutil"
)

// The connections from the first member to the peer port of the second lose all packets.
var cuts = map[[2]*member]bool{}

func (m *member) InjectPartition(_ testutil.TB, others ...*member) {
	for _, other := range others {
		if other != m {
			cuts[[2]*member{m, other}], cuts[[2]*member{other, m}] = true, true
		}
	}
	applyCuts()
}

func (m *member) RecoverPartition(_ testutil.TB, others ...*member) {
	for _, other := range others {
		delete(cuts, [2]*member{m, other})
		delete(cuts, [2]*member{other, m})
	}
	applyCuts()
}

func (m *member) Pause()  { m.InjectPartition(nil, m.cluster.Members...) }
func (m *member) Resume() { m.RecoverPartition(nil, m.cluster.Members...) }

// applyCuts must also run before the members start, so that each connection is marked with its origin.
func applyCuts() {
	rules := `add table ip cuts
		add chain ip cuts out { type filter hook output priority 0; }
		add chain ip cuts in { type filter hook input priority 0; }
		flush table ip cuts
`
	for port := firstPort; port <= lastPort; port++ {
		rules += fmt.Sprintf("add rule ip cuts out ct state new meta skgid %d ct mark set %d\n", port, port)
	}
	for cut := range cuts {
		for _, end := range []string{"sport", "dport"} {
			rules += fmt.Sprintf("add rule ip cuts in ct mark %d tcp %s %s drop\n", cut[0].port, end, cut[1].PeerURLs[0].Port())
		}
	}
	nft := exec.Command("nft", "-f", "-")
	nft.Stdin = strings.NewReader(rules)
	if output, err := nft.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("nft: %v: %s", err, output))
	}
}
