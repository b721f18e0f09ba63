package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// TestKeystorePod runs the manual's Java pod through a root rotation, while the example's client calls it.
func TestKeystorePod(t *testing.T) {
	if !process.Full() {
		t.Skip("takes minutes; set CHANCERY_FULL=1")
	}
	process.Tool(t, "jdk")
	images := buildImages(t)
	runImageScript(t, "test/cluster/testdata/java.sh", images)
	n := startCluster(t, images, 1)
	n.step("install")
	n.sh(n.documented(guide, "Install the chart") + " --set server.replicas=1")
	n.sh("ctr -n k8s.io images tag images.test/java:1 docker.io/library/eclipse-temurin:21")
	n.sh(n.documented("docs/identities/files.md", "A pod with a keystore"))

	const (
		id      = "spiffe://cluster.local/ns/default/sa/default"
		answers = "/root/answers"
		status  = "kubectl chancery rotate status"
		done    = `[null,"done"]`
		roots   = `kubectl get configmap chancery-roots -o jsonpath='{.data.roots\.pem}'`
	)
	n.await("kubectl chancery rotate plan --root", "1 tested, ")
	n.sh("kubectl exec hello -c app -- java /app/Hello.java call /tls 127.0.0.1 8443 " + id +
		" >" + answers + " 2>&1 </dev/null &")
	n.await("cat "+answers, "Hello, "+id)

	n.step("rotate the root")
	old := n.sh(roots)
	n.sh("kubectl chancery rotate start --root --now")
	tick := time.Tick(2 * time.Second) // kubectl is expensive
	process.Eventually(n, 10*time.Minute, "the rotation is done", func() error {
		<-tick
		if out, _ := n.try(status + ` -o json | jq -c '[.rotation, .past[0].outcome]'`); !strings.Contains(out, done) {
			return errors.New(out)
		}
		return nil
	})
	n.Log(n.sh(status))
	n.await(roots+" | grep -cF -- '"+strings.Split(old, "\n")[1]+"' | sed 's/.*/<&>/'", "<0>")
	before := n.sh("wc -l <" + answers)
	n.await("test $(wc -l <"+answers+") -gt $(("+before+" + 2)) && echo 'still answered'", "still answered")
	if got := n.sh("sort -u " + answers); got != "Hello, "+id {
		n.Errorf("the client printed:\n%s", got)
	}
	if got := n.sh("kubectl get pod hello -o jsonpath='{.status.containerStatuses[0].restartCount}'"); got != "0" {
		n.Errorf("the application was restarted %s times", got)
	}
}
