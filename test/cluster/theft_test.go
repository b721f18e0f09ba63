package cluster

import (
	"strings"
	"time"
)

const (
	theftGuide = "docs/security/stolen-server.md"
	showPin    = "kubectl chancery machine ca-pin"
)

// replacesKeys checks that a recovery changes the sealing key, the bundle key and the root. It returns the output.
func replacesKeys(n *node, recovery func() string) string {
	const sealingKey = `kubectl -n chancery get secret chancery-sealing-key -o jsonpath='{.data}' | sha256sum`
	stolen := map[string]string{sealingKey: "", showPin: "", showRoots: ""}
	for command := range stolen {
		stolen[command] = n.sh(command)
	}
	began := time.Now()
	out := recovery()
	n.Logf("the procedure took %v:\n%s", time.Since(began).Round(time.Second), out)
	for command, was := range stolen {
		if strings.Contains(n.sh(command), was) {
			n.Errorf("`%s` prints the same as before the recovery", command)
		}
	}
	return out
}

// recoverWithTicket creates a recovery key, and follows the procedure. steal returns the stolen pods.
func recoverWithTicket(n *node, steal func() string) {
	n.sh("kubectl chancery recovery-key create ~/recovery.key")
	n.sh("kubectl chancery recovery-key sign ~/recovery.key --ticket ~/ticket")
	n.sh(n.documented(recoveryGuide, "Back up now"))
	out := replacesKeys(n, func() string {
		return n.paste("STOLEN='" + steal() + "'\n" + n.documented(theftGuide, "On Kubernetes"))
	})
	if !strings.Contains(out, "until it has reached this CA") {
		n.Errorf("the report does not name the old pin")
	}
	if left := n.sh("kubectl -n chancery get secret chancery-recover -o jsonpath={.data.ticket}"); left != "" {
		n.Error("the ticket is still in its Secret")
	}
}

// testTheft follows the procedure for a stolen server under traffic, twice: with a recovery key, and without it.
func testTheft(n *node, l *load) {
	l.awaitSuccess(n)
	defer l.start(n)()

	n.step("recover with a ticket")
	recoverWithTicket(n, func() string { return "chancery-1" })

	n.step("the next upgrade and the next backup change nothing")
	before := n.sh(showPin)
	n.sh("helm upgrade chancery deploy/helm/chancery -n chancery --reuse-values --wait")
	if n.sh(showPin) != before {
		n.Error("an upgrade has repeated the recovery")
	}
	n.sh(n.documented(recoveryGuide, "Back up now"))

	n.step("recover without the recovery key, so that the agents take the pin from the chart")
	procedure := "STOLEN=chancery-1\n" + strings.NewReplacer("chancery-recover", "second-theft",
		"--from-file ~/ticket", "--from-literal force=true").Replace(n.documented(theftGuide, "On Kubernetes"))
	upgrade, rotation, _ := strings.Cut(procedure, "&&\n  kubectl chancery rotate")
	replacesKeys(n, func() string {
		out := n.sh(upgrade)
		for _, agent := range strings.Fields(n.sh("kubectl -n chancery-agents get pods -o name")) {
			n.sh("kubectl -n chancery-agents annotate " + agent + " refresh=now") // the kubelet then updates its volumes
			n.await("kubectl -n chancery-agents logs "+agent+" | grep -c 'has replaced the bundle key'", "2")
		}
		time.Sleep(30 * time.Second) // as the manual asks, for the agents to reconnect
		return out + n.sh("kubectl chancery rotate"+rotation)
	})
}
