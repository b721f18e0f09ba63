package cluster

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/test/process"
)

const (
	ztunnelGuide = "docs/move-in/ztunnel.md"
	ztunnelData  = "test/cluster/testdata/ztunnel/"
)

// TestZtunnel installs Istio's ztunnel chart as the manual says, and follows the guide to waypoints. The test stands in
// for Istio's CNI node agent, and no istiod runs.
func TestZtunnel(t *testing.T) {
	if !process.Full() {
		t.Skip("takes minutes; set CHANCERY_FULL=1")
	}
	if os.Getenv("ZTUNNEL_BIN") == "" || os.Getenv("ISTIO_CHARTS") == "" {
		t.Skip("needs a ztunnel binary in ZTUNNEL_BIN, and Istio's directory manifests/charts in ISTIO_CHARTS")
	}
	images := buildImages(t)
	runImageScript(t, ztunnelData+"image.sh", images)
	for _, heading := range []string{"Without istiod", "Beside istiod"} {
		t.Run(heading, func(t *testing.T) { testZtunnel(startCluster(t, images, 1), heading) })
	}
}

func testZtunnel(n *node, heading string) {
	cni := &cniAgent{node: n}
	cni.listen()

	n.step("install")
	n.sh(nameProxyImage)
	n.sh("sed '/^---/,$d' " + appsData + "waypoint.yaml | kubectl apply -f -") // the Gateway's CRD
	if heading == "Beside istiod" {                                            // all of such a mesh but istiod itself
		n.sh(n.documented("docs/move-in/istio.md", "A new mesh"))
		n.sh(`helm install istio-base /images/istio/base -n istio-system
			helm install ztunnel /images/istio/ztunnel -n istio-system -f deploy/istio/ztunnel.yaml ` + ztunnelValues)
	}
	cni.install(heading)
	n.sh("kubectl apply -f " + ztunnelData + "shop.yaml")
	n.sh("kubectl -n shop wait --for=condition=Ready pod --all --timeout=3m")
	cni.enroll()
	service := n.sh("kubectl -n shop get service cart -o jsonpath={.spec.clusterIP}")
	pod := n.sh("kubectl -n shop get pod cart-0 -o jsonpath={.status.podIP}") + ":8080"
	call := func(from, url string) string {
		return "nsenter --net=" + cni.netns[from] + " timeout 10 busybox wget -qO- http://" + url + " || echo failed"
	}
	n.await(call("stranger", service), "hello")
	n.await("kubectl -n istio-system logs daemonset/ztunnel", "spiffe://cluster.local/ns/shop/sa/stranger")

	n.step("a Service without a selector in another namespace")
	n.sh(fmt.Sprintf("kubectl apply -f - <<EOF"+activated+"EOF", strings.TrimSuffix(pod, ":8080")))
	n.await(call("stranger", n.sh("kubectl get service idle -o jsonpath={.spec.clusterIP}")), "hello")

	n.step("a waypoint")
	page, err := os.ReadFile(filepath.Join(n.source, ztunnelGuide))
	n.check(err)
	policy := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(string(page))[1]
	n.sh("kubectl apply -f - <<'EOF'\n" + policy + "EOF")
	const outside = "cd /tmp; chancery() { kubectl chancery \"$@\"; }\n"
	n.sh(outside + n.documentedWith(ztunnelGuide, "Add a waypoint", "proxy waypoint"))
	cni.enroll()
	n.sh(outside + n.documentedWith(ztunnelGuide, "Add a waypoint", "label service"))
	enforced := func(target string) {
		n.Helper()
		n.await(call("stranger", target+"/items"), "403")
		n.await(call("web-1", target+"/admin"), "403")
		n.await(call("web-1", target+"/items"), "hello")
	}
	enforced(service)
	n.await(call("web-1", pod+"/items"), "failed")

	n.step("calls to a pod")
	n.sh(n.documented(ztunnelGuide, "Calls to pods"))
	n.await("kubectl chancery status || true", "through the waypoint")
	n.sh("kubectl apply -f - <<'EOF'\n" + strings.Replace(policy, `Service, group: "", name: cart`,
		"Gateway, group: gateway.networking.k8s.io, name: waypoint", 1) + "EOF")
	enforced(pod)
	n.await("kubectl chancery status || true", "No problems found")
}

// activated lists the pod cart-0 as Knative lists its activator. The pod accepts only mutual TLS.
const activated = `
 {apiVersion: security.istio.io/v1, kind: PeerAuthentication, metadata: {name: default, namespace: shop},
 spec: {mtls: {mode: STRICT}}}
---
 {apiVersion: v1, kind: Service, metadata: {name: idle}, spec: {ports: [{name: http, port: 80}]}}
---
 {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {name: idle, labels: {kubernetes.io/service-name: idle}},
 endpoints: [{addresses: [%s], targetRef: {kind: Pod, namespace: shop, name: cart-0,
   uid: $(kubectl -n shop get pod cart-0 -o jsonpath={.metadata.uid})}}]}
`

const ztunnelValues = "--set image=images.test/ztunnel:1,terminationGracePeriodSeconds=1"

// cniAgent does the work of Istio's CNI node agent for the namespace shop.
type cniAgent struct {
	*node
	listener *net.UnixListener
	conn     *net.UnixConn
	netns    map[string]string // the path on the node, by pod
	requests map[string]string // that add each pod
}

func (c *cniAgent) onNode(path string) string { return fmt.Sprintf("/proc/%d/root%s", c.pid, path) }

func (c *cniAgent) listen() {
	c.sh("mkdir -p /run/ztunnel")
	l, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: c.onNode("/run/ztunnel/ztunnel.sock")})
	c.check(err)
	c.Cleanup(func() { l.Close() })
	c.listener = l
	c.netns = map[string]string{}
	c.requests = map[string]string{}
}

// install runs the commands under a heading, and serves the new ztunnel, which is not ready before that.
func (c *cniAgent) install(heading string) {
	script := strings.NewReplacer(
		"helm install istio-cni", "true", "istio/ztunnel -n", "/images/istio/ztunnel "+ztunnelValues+" -n",
		"--version $ISTIO", "",
	).Replace(c.documented(ztunnelGuide, heading))
	c.sh(strings.TrimSuffix(script, "--wait"))
	process.Eventually(c, timeout, "a ztunnel with Chancery's address is ready", func() error {
		c.listener.SetDeadline(time.Now().Add(time.Second))
		if conn, err := c.listener.AcceptUnix(); err == nil {
			c.Cleanup(func() { conn.Close() })
			c.conn = conn
			_, err = conn.Read(make([]byte, 4096)) // its hello
			for name := range c.requests {
				err = errors.Join(err, c.send(c.requests[name], c.netns[name]))
			}
			if err = errors.Join(err, c.send(field(3), "")); err != nil { // the list is complete
				return err
			}
		}
		_, err := c.try("kubectl -n istio-system rollout status daemonset/ztunnel --timeout=1s")
		return err
	})
}

// enroll captures the new pods, and hands them to ztunnel.
func (c *cniAgent) enroll() {
	const columns = "{range .items[*]}{.metadata.name} {.metadata.uid} {.spec.serviceAccountName} " +
		"{.status.podIP}{'\\n'}{end}"
	for line := range strings.Lines(c.sh(`kubectl -n shop get pods -o jsonpath="` + columns + `"`)) {
		pod := strings.Fields(line)
		name := pod[0]
		if c.netns[name] != "" {
			continue
		}
		c.netns[name] = c.sh(`for n in /run/netns/*; do
			if [[ $(nsenter --net=$n ip -o address) == *" ` + pod[3] + `/"* ]]; then echo $n; fi; done`)
		c.requests[name] = field(1, field(1, pod[1]), field(2, field(1, name), field(2, "shop"), field(3, pod[2])))
		c.sh("nsenter --net=" + c.netns[name] + " bash " + ztunnelData + "capture.sh")
		c.check(c.send(c.requests[name], c.netns[name]))
		c.sh("kubectl -n shop annotate pod " + name + " ambient.istio.io/redirection=enabled")
	}
}

// send sends ztunnel a request, with a network namespace unless that is empty.
func (c *cniAgent) send(request, netns string) error {
	var rights []byte
	if netns != "" {
		f, err := os.Open(c.onNode(netns))
		c.check(err)
		defer f.Close()
		rights = unix.UnixRights(int(f.Fd()))
	}
	c.conn.SetDeadline(time.Now().Add(timeout))
	_, _, err := c.conn.WriteMsgUnix([]byte(request), rights, nil)
	answer := make([]byte, 4096)
	size, readErr := c.conn.Read(answer)
	if err = errors.Join(err, readErr); err == nil && string(answer[:size]) != field(1) {
		err = fmt.Errorf("ztunnel answers %q", answer[:size])
	}
	return err
}

// field encodes a length-delimited protobuf field.
func field(n protowire.Number, parts ...string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, n, protowire.BytesType), strings.Join(parts, "")))
}
