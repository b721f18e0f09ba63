package e2e

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// volumeSite is one server, and one node with the CSI driver.
type volumeSite struct {
	*csiNode
	t  *testing.T
	ca *siblingCA
}

// startVolumeSite starts a CA with its own root, or with an intermediate under root.
func startVolumeSite(t *testing.T, root *testCA) *volumeSite {
	w := &workloadSite{T: t, kube: StartKube(t)}
	cluster := w.kube.Cluster(w.kube.AdminKubeconfig)
	cluster.NodeAgents = []string{"default/agent"}
	config := serverYAML{Clusters: []clusterYAML{cluster}, IssuanceLog: "log"}
	ca := &siblingCA{root: root, cacerts: t.TempDir()}
	if root != nil {
		ca.plug(t, "intermediate")
		config.Issuer = map[string]string{"cacerts": ca.cacerts}
	}
	ca.Server = NewServer(t, config)
	ca.Start(t)
	ca.WaitReady(t)
	w.servers = []*Server{ca.Server}
	return &volumeSite{w.startNode("n1"), t, ca}
}

func (s *volumeSite) admin(args ...string) string {
	stdout, stderr, _ := Run(s.t, "", append(args, "-c", s.ca.Config)...) // a warning may change the exit code
	return stdout + stderr
}

func (s *volumeSite) mount(name string) Pod {
	p := s.site.pod(name, "n1", "")
	s.publish(p)
	return p
}

// file returns a path by which this process reaches a file of a volume.
func (s *volumeSite) file(p Pod, name string) string {
	return fmt.Sprintf("/proc/%d/root%s/%s", s.namespace.PID(), s.volume(p), name)
}

func (s *volumeSite) svid(p Pod) (pair tls.Certificate) {
	Eventually(s.t, waitTimeout, "the key matches", func() (err error) {
		pair, err = tls.LoadX509KeyPair(s.file(p, "svid.pem"), s.file(p, "svid_key.pem"))
		return err
	})
	return pair
}

// replace revokes a pod's SVID, and returns the next.
func (s *volumeSite) replace(p Pod) (revoked, next tls.Certificate) {
	revoked = s.svid(p)
	s.admin("revoke", fmt.Sprintf("%x", revoked.Leaf.SerialNumber.Bytes()))
	Eventually(s.t, waitTimeout, "the SVID is replaced", func() error {
		if next = s.svid(p); next.Leaf.Equal(revoked.Leaf) {
			return errors.New("it is not")
		}
		return nil
	})
	return revoked, next
}

// rotateRoot runs a root rotation, as a pod's volume sees it. In each phase, works must come to succeed while the gate
// readers holds the rotation.
func (s *volumeSite) rotateRoot(p Pod, works func() error) {
	t := s.t
	old := s.svid(p)
	hasRoots := func(want int) error {
		data, err := os.ReadFile(s.file(p, "bundle.pem"))
		if got := strings.Count(string(data), "BEGIN"); got != want {
			return fmt.Errorf("it has %d roots: %v", got, err)
		}
		return nil
	}
	release := func(what string, reached func() error) {
		Eventually(t, waitTimeout, what, func() error {
			err := reached()
			if err != nil {
				s.admin("rotate", "override", "readers", "--because", "the program has reloaded")
			}
			return err
		})
		Eventually(t, waitTimeout, "the program works when "+what, works)
	}
	check(t, works())
	MustRun(t, "rotate", "start", "--root", "--now", "-c", s.ca.Config)
	Eventually(t, waitTimeout, "the new root arrives", func() error { return hasRoots(2) })
	Eventually(t, waitTimeout, "the program works with both roots", works)
	release("the new root signs", func() error {
		if bytes.Equal(s.svid(p).Leaf.AuthorityKeyId, old.Leaf.AuthorityKeyId) {
			return errors.New(s.admin("rotate", "status"))
		}
		return nil
	})
	release("the old root is removed", func() error { return hasRoots(1) })
}

// listed returns how many certificates a volume's crl.pem lists, if it has a current CRL of its issuer and of its root.
func (s *volumeSite) listed(p Pod) (entries int) {
	s.t.Helper()
	block, _ := pem.Decode(pkitest.Must(os.ReadFile(s.file(p, "bundle.pem"))))
	for _, der := range [][]byte{s.svid(p).Certificate[1], block.Bytes} {
		ca := pkitest.Must(x509.ParseCertificate(der))
		found := false
		for block, rest := pem.Decode(pkitest.Must(os.ReadFile(s.file(p, "crl.pem")))); block != nil; {
			crl := pkitest.Must(x509.ParseRevocationList(block.Bytes))
			if crl.CheckSignatureFrom(ca) == nil && time.Now().Before(crl.NextUpdate) {
				found = true
				entries += len(crl.RevokedCertificateEntries)
			}
			block, rest = pem.Decode(rest)
		}
		if !found {
			s.t.Fatalf("crl.pem of %s has no current CRL of %s", p.Name, ca.Subject)
		}
	}
	return entries
}

func TestVolumesGetTheLongestCRLsThatFit(t *testing.T) {
	t.Parallel()
	s := startVolumeSite(t, nil)
	s.driver.Kill()
	writeFile(t, filepath.Join(s.dir, "memory.max"), fmt.Sprint(44<<20), 0o600) // 4 MiB for the volumes
	s.startDriver()
	pods := []Pod{s.mount("first")}
	without := s.site.pod("without", "n1", "")
	s.publishWith(without, map[string]string{"files": "pem", "crl": "none"})
	expect := func(entries int, finding string) {
		t.Helper()
		Eventually(t, waitTimeout, fmt.Sprint("each crl.pem lists ", entries), func() error {
			for _, p := range pods {
				if n := s.listed(p); n != entries {
					return fmt.Errorf("that of %s lists %d", p.Name, n)
				}
			}
			status := s.admin("status", "-o", "json")
			if strings.Contains(status, "crl.shortened") != (finding != "") {
				return errors.New(status)
			}
			return contains(status, finding)
		})
		if _, err := os.Lstat(s.file(without, "crl.pem")); err == nil {
			t.Error("a volume with `crl: none` has crl.pem")
		}
	}
	expect(0, "")

	const flooder = "spiffe://" + trustDomain + "/ns/a/sa/flooder"
	leaf := s.svid(pods[0]).Leaf
	s.ca.Kill()
	seedLog(t, filepath.Join(s.ca.Dir, "log"), 20_000, leaf.SerialNumber.Bytes(), leaf.AuthorityKeyId,
		func(int) string { return flooder })
	s.ca.Start(t)
	s.ca.WaitReady(t)
	check(t, contains(s.admin("revoke", flooder, "--dry-run"), "crl.pem lists only some of those certificates"))
	s.admin("revoke", flooder)
	expect(20_000, "")

	pods = append(pods, s.mount("second"))
	expect(10_000,
		"crl.pem of 2 volumes leaves out 10000 revoked certificates, to fit the CSI driver's limit of 44 MiB")
	pods = append(pods, s.mount("third"), s.mount("fourth"))
	expect(1000, "crl.pem of 4 volumes leaves out 19000 revoked")

	// The next agent has only its cache at first, and the next driver only the mounts.
	s.ca.Kill()
	s.agent.Kill()
	s.driver.Kill()
	s.startAgent()
	s.startDriver()
	s.unpublish(pods[3])
	s.publish(pods[3])
	if n := s.listed(pods[3]); n != 1000 {
		t.Errorf("without a server, a new volume's crl.pem lists %d", n)
	}
	s.ca.Start(t)
	s.ca.WaitReady(t)
	s.replace(without)
	revoked, _ := s.replace(pods[1])
	expect(1000, "leaves out 19002 revoked")
	block, _ := pem.Decode(pkitest.Must(os.ReadFile(s.file(pods[0], "crl.pem"))))
	if !strings.Contains(string(block.Bytes), string(revoked.Leaf.SerialNumber.Bytes())) {
		t.Error("the shortest CRL lacks the latest revocation")
	}

	for _, p := range pods[1:] {
		s.unpublish(p)
	}
	pods = pods[:1]
	expect(20_002, "")
}

func (s *volumeSite) unpublish(p Pod) {
	s.kubelet("the volume is unpublished", func(driver csi.NodeClient) error {
		_, err := driver.NodeUnpublishVolume(s.t.Context(), &csi.NodeUnpublishVolumeRequest{TargetPath: s.volume(p)})
		return err
	})
}

// startContainer runs a command as the ready container nginx of a pod. Only the node's driver and agent see its cgroup.
func (s *volumeSite) startContainer(p Pod, command string) *Process {
	id := fmt.Sprintf("%x", sha256.Sum256([]byte(command)))
	writeFile(s.t, filepath.Join(s.dir, id), "0::/kubepods/pod"+p.UID+"/"+id+"\n", 0o600)
	container := s.start("container", "mount --bind "+id+" /proc/$$/cgroup && echo entered && exec "+command)
	container.WaitLog(s.t, waitTimeout, "entered")
	status := `{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "containerStatuses":
		[{"name": "nginx", "containerID": "containerd://` + id + `", "state": {"running": {}}}]}}`
	pkitest.Must(s.site.kube.Client.CoreV1().Pods(p.Namespace).Patch(s.t.Context(), p.Name, types.MergePatchType,
		[]byte(status), metav1.PatchOptions{}, "status"))
	return container
}

// guidesNginx runs the guide's pod, as a kubelet would. The CSI driver reloads its nginx. The result calls it.
func (s *volumeSite) guidesNginx() (_ Pod, call func(client tls.Certificate) string) {
	t := s.t
	_, manifest, _ := strings.Cut(manual.Blocks(t, "identities/files.md", "A pod's volume", "sh")[0], "\n")
	documents := strings.Split(manifest, "---\n")
	var pod corev1.Pod
	var config corev1.ConfigMap
	check(t, errors.Join(yaml.Unmarshal([]byte(documents[0]), &pod), yaml.Unmarshal([]byte(documents[1]), &config)))
	delete(pod.Annotations, "chancery.dev/probe") // the pod has no address, and the signal alone must confirm it
	pod.Spec.NodeName = "n1"
	pod.Spec.ServiceAccountName = pod.Name
	s.site.kube.ServiceAccount(t, "default", pod.Name)
	created := pkitest.Must(s.site.kube.Client.CoreV1().Pods("default").Create(t.Context(), &pod, metav1.CreateOptions{}))
	p := Pod{Namespace: "default", Name: pod.Name, UID: string(created.UID)}
	s.publish(p)

	address := process.FreeAddr(t)
	paths := strings.NewReplacer(" /tmp/", " "+s.dir+"/", " /tls/", " "+s.volume(p)+"/", "8443", address)
	writeFile(t, filepath.Join(s.dir, "nginx.conf"), paths.Replace(config.Data["nginx.conf"]), 0o600)
	nginx := s.startContainer(p, Tool(t, "nginx")+` -p "$1" -e stderr -c "$1/nginx.conf"`)
	nginx.WaitFor(t, waitTimeout, "listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return p, func(client tls.Certificate) string { return nginxVerdict(address, client) }
}

func TestTheGuidesNginx(t *testing.T) {
	t.Parallel()
	Tool(t, "nginx")
	checksCRLs := func(s *volumeSite, call func(tls.Certificate) string, client Pod) {
		revoked, next := s.replace(client)
		Eventually(s.t, waitTimeout, "only the revoked SVID is refused", func() error {
			return errors.Join(contains(call(next), "hello"), contains(call(revoked), "400"))
		})
	}
	t.Run("through a root rotation", func(t *testing.T) {
		s := startVolumeSite(t, nil)
		p, call := s.guidesNginx()
		counts := func(as string) {
			Eventually(t, waitTimeout, "the volume counts as "+as, func() error {
				plan := s.admin("rotate", "plan", "--root")
				if strings.Contains(plan, "programs that read files") == (as == "confirmed") {
					return errors.New(plan)
				}
				return contains(s.admin("why", "default/hello"), "volume tls: "+as)
			})
		}
		counts("confirmed")
		s.site.patch(p, `{"annotations": {"chancery.dev/reload": null}}`)
		counts("unconfirmed: its writer reloads no program")
		s.site.patch(p, `{"annotations": {"chancery.dev/reload": "HUP:nginx"}}`)
		counts("confirmed")

		s.agent.Kill()
		s.driver.Kill()
		s.startAgent()
		s.startDriver()
		first := s.svid(p)
		MustRun(t, "rotate", "start", "--root", "--now", "-c", s.ca.Config)
		Eventually(t, waitTimeout, "the rotation ends without an override", func() error {
			if err := errors.Join(contains(call(first), "400"), contains(call(s.svid(p)), "hello")); err != nil {
				return fmt.Errorf("%w\n%s", err, s.admin("rotate", "status"))
			}
			return nil
		})
		checksCRLs(s, call, s.mount("client"))
	})
	t.Run("replaced by a program that the signal would kill", func(t *testing.T) {
		if !process.Full() {
			t.Skip("runs only with CHANCERY_FULL=1")
		}
		s := startVolumeSite(t, nil)
		p, _ := s.guidesNginx()
		program := s.startContainer(p, "sleep infinity")
		reported := func() error {
			return contains(s.admin("status"), "volume tls is not reloaded: container nginx neither catches nor blocks")
		}
		Eventually(t, waitTimeout+time.Minute, "status has the finding", reported)
		s.rotateRoot(p, reported)
		if exited, err := program.Exited(); exited {
			t.Errorf("the program has exited: %v", err)
		}
	})
	t.Run("with an intermediate under an external root", func(t *testing.T) {
		root := authority(t, "root", p256(t), nil)
		s := startVolumeSite(t, root)
		crl := pkitest.Must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Minute), NextUpdate: time.Now().Add(time.Hour),
		}, root.cert, root.key))
		file := filepath.Join(s.dir, "root.crl")
		writeFile(t, file, string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: crl})), 0o600)
		s.ca.declare(t, "{name: root, files: ["+file+"]}")
		client := s.mount("client")
		_, call := s.guidesNginx()
		Eventually(t, waitTimeout, "nothing is revoked", func() error { return contains(call(s.svid(client)), "hello") })
		checksCRLs(s, call, client)
	})
}

// The example's client exits at its first failure, so it shows that both sides load each new key and root in time.
func TestJavaReloadsAVolumesStores(t *testing.T) {
	t.Parallel()
	java := Tool(t, "jdk/bin/java")
	s := startVolumeSite(t, nil)
	pem := s.mount("reference")
	p := s.site.pod("java", "n1", "")
	s.publishWith(p, map[string]string{"files": "pkcs12"})
	lean := s.site.pod("lean", "n1", "")
	s.publishWith(lean, map[string]string{"files": "pkcs12", "crl": "none"})
	address := process.FreeAddr(t)
	hello := func(role string, peers ...string) *Process {
		return s.start("java-"+role, fmt.Sprintf("CHANCERY_PKCS12_PASSWORD=changeit exec %s %s %s %s %s %s %s",
			java, strings.Join(smallJVM, " "), filepath.Join(repoRoot(t), "examples/java/Hello.java"), role,
			s.volume(p), strings.Replace(address, ":", " ", 1), strings.Join(peers, " ")))
	}
	server := hello("serve", p.SPIFFEID(trustDomain), pem.SPIFFEID(trustDomain))
	greets := func() error { return contains(nginxVerdict(address, s.svid(pem)), "Hello, spiffe://") }
	server.WaitFor(t, 2*waitTimeout, "greets a client with PEM files", greets)
	client := hello("call", p.SPIFFEID(trustDomain))
	client.WaitLog(t, 2*waitTimeout, "Hello, ")

	s.driver.Kill() // the next one must find the attributes
	s.startDriver()
	old := s.svid(pem)
	s.rotateRoot(pem, greets)
	calls := strings.Count(client.Log(), "Hello, ")
	client.WaitFor(t, waitTimeout, "calls under the new root", func() error {
		if strings.Count(client.Log(), "Hello, ") < calls+2 || strings.Contains(nginxVerdict(address, old), "Hello") {
			return errors.New("it does not, or the server trusts the old root")
		}
		return nil
	})
	revoked, next := s.replace(pem)
	server.WaitFor(t, waitTimeout, "refuses only the revoked SVID", func() error {
		nginxVerdict(address, revoked)
		return errors.Join(contains(server.Log(), "is revoked"), contains(nginxVerdict(address, next), "Hello, "))
	})
	var names []string
	for _, e := range pkitest.Must(os.ReadDir(s.file(lean, "..data"))) {
		names = append(names, e.Name())
	}
	if got := strings.Join(names, " "); got != "bundle.pem keystore.p12 truststore.p12" {
		t.Errorf("the volume has %s", got)
	}
}
