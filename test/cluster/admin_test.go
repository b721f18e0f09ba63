package cluster

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
)

const viewer = "kubectl chancery --kubeconfig /root/bob.conf "

// addAdmins installs the plugin, and gives alice the admin role and bob the viewer role. They have no other permission.
func addAdmins(n *node) {
	n.sh(`ln -s /images/chancery-*/chancery /usr/local/bin/kubectl-chancery
		cat >/root/kubeadm.yaml <<-END
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: InitConfiguration
		localAPIEndpoint: {advertiseAddress: 10.200.0.1}
		---
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: ClusterConfiguration
		kubernetesVersion: $(kubeadm version -o short)
		END
		kubeadm kubeconfig user --config /root/kubeadm.yaml --client-name alice >/root/alice.conf
		kubeadm kubeconfig user --config /root/kubeadm.yaml --client-name bob --org oncall >/root/bob.conf
		` + n.documented("docs/operate/admin.md", "Grant a role"))
}

// testRoles follows a rotation by alice.
func testRoles(n *node) {
	n.fails("kubectl --kubeconfig /root/alice.conf -n chancery exec chancery-0 -- /chancery version", "pods/exec")
	n.sh(viewer + "rotate status --admin kubernetes:///chancery-1")
	n.fails(viewer+"rotate start --root", "ClusterRole chancery-admin")
	if out := n.sh(`grep -h '"actor":"kubernetes:alice"' /var/lib/volumes/*/audit.jsonl`); !strings.Contains(out, "rotat") {
		n.Errorf("the audit logs do not name alice for the rotation:\n%s", out)
	}
	// A refusal is returned before its record is written.
	n.await(`grep -h 'kubernetes:bob.*StartRotation' /var/lib/volumes/*/audit.jsonl`, "StartRotation")
}

// testInspection has a viewer diagnose a pod and find it in the console. Both ask all servers.
func testInspection(n *node) {
	n.await(viewer+"why demo/web -o json", `"verdict": "healthy"`)

	pid := n.sh(`KUBECONFIG=/root/bob.conf kubectl-chancery ui --no-browser >/root/ui.log 2>&1 & echo $!`)
	defer n.sh("kill " + pid)
	n.await("cat /root/ui.log", "/login?token=")
	jar, err := cookiejar.New(nil)
	n.check(err)
	browser := &http.Client{Transport: &http.Transport{DialContext: n.dial}, Jar: jar, Timeout: timeout}
	defer browser.CloseIdleConnections()
	url := n.sh("grep -o 'http://.*' /root/ui.log")
	for _, want := range []string{"cluster.local", webID} {
		resp, err := browser.Get(url)
		n.check(err)
		page, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(page), want) {
			n.Fatalf("the console's page lacks %q: %s, %v\n%s", want, resp.Status, err, page)
		}
		url = resp.Request.URL.JoinPath("identities").String()
	}
}
