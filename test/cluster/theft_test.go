package cluster

import (
	"strings"
	"time"
)

// testTheft follows the procedure for a stolen server under traffic, twice: with a recovery key, and without it.
func testTheft(n *node, l *load) {
	const (
		page       = "docs/security/stolen-server.md"
		sealingKey = `kubectl -n chancery get secret chancery-sealing-key -o jsonpath='{.data}' | sha256sum`
		pin        = "kubectl chancery machine ca-pin"
	)
	n.sh("kubectl chancery recovery-key create ~/recovery.key")
	n.sh("kubectl chancery recovery-key sign ~/recovery.key --ticket ~/ticket")
	n.sh(n.documented(recoveryGuide, "Back up now"))
	l.awaitSuccess(n)
	defer l.start(n)()

	replaced := func(run func() string) string {
		stolen := map[string]string{sealingKey: "", pin: "", showRoots: ""}
		for command := range stolen {
			stolen[command] = n.sh(command)
		}
		began := time.Now()
		out := run()
		n.Logf("the procedure took %v:\n%s", time.Since(began).Round(time.Second), out)
		for command, was := range stolen {
			if strings.Contains(n.sh(command), was) {
				n.Errorf("`%s` prints the same as before the recovery", command)
			}
		}
		return out
	}
	procedure := n.documented(page, "On Kubernetes")

	n.step("recover with a ticket")
	if out := replaced(func() string { return n.sh(procedure) }); !strings.Contains(out, "until it has reached this CA") {
		n.Errorf("the report does not name the old pin")
	}
	if left := n.sh("kubectl -n chancery get secret chancery-recover -o jsonpath={.data.ticket}"); left != "" {
		n.Error("the ticket is still in its Secret")
	}

	n.step("the next upgrade and the next backup change nothing")
	before := n.sh(pin)
	n.sh("helm upgrade chancery deploy/helm/chancery -n chancery --reuse-values --wait")
	if n.sh(pin) != before {
		n.Error("an upgrade has repeated the recovery")
	}
	n.sh(n.documented(recoveryGuide, "Back up now"))

	n.step("recover without the recovery key, so that the agents take the pin from the chart")
	procedure = strings.NewReplacer("chancery-recover", "second-theft", `--from-file "ticket=$HOME/ticket"`,
		"--from-literal force=true").Replace(procedure)
	upgrade, rotation, _ := strings.Cut(procedure, "&&\n  kubectl chancery rotate")
	replaced(func() string {
		out := n.sh(upgrade)
		for _, agent := range strings.Fields(n.sh("kubectl -n chancery-agents get pods -o name")) {
			n.sh("kubectl -n chancery-agents annotate " + agent + " refresh=now") // the kubelet then updates its volumes
			n.await("kubectl -n chancery-agents logs "+agent+" | grep -c 'has replaced the bundle key'", "2")
		}
		time.Sleep(30 * time.Second) // as the manual asks, for the agents to reconnect
		return out + n.sh("kubectl chancery rotate"+rotation)
	})
}
