package compat

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
)

// bothDrivers runs the release's driver and then the current one in one mount namespace, which stands for the node's.
const bothDrivers = `old=$1 now=$2; shift 2; "$old" "$@" & echo $! >driver.pid; wait $! && exec "$now" "$@"`

// volume covers a pod's CSI volume: its files, and its mount, which is the driver's only record of the
// attributes files and crl.
func (u upgrade) volume(files, crl string) {
	old := u.old
	now := u.now
	api := apiserver.Start(u, "")
	old.configureServer("server", sqlite, shortLived+", jwt: {}, "+old.configureNodeIn(api, "node"))
	uidOf := func(name string) string {
		pod, err := api.Client.CoreV1().Pods("default").Get(u.Context(), name, metav1.GetOptions{})
		check(u.T, err)
		return string(pod.UID)
	}
	old.run("authority init" + c)
	server := old.startServer()

	check(u.T, os.MkdirAll(old.path("kubelet/plugins_registry"), 0o700))
	node := now.withMounts("true")
	node.wrapper = append(node.wrapper, "sh", "-c", bothDrivers, "sh", old.binary)
	driver := node.launch("driver", fmt.Sprintf("csi --node node-1 --socket-dir %s --kubelet-dir %s",
		old.path("run"), old.path("kubelet")))
	old.awaitFile("driver.pid", "\n")
	released, err := strconv.Atoi(strings.TrimSpace(old.read("driver.pid")))
	check(u.T, err)
	agent := old.seesInPod(released, uidOf("agent")).start("agent", "node", "/readyz")
	old.awaitHTTP("node", "/metrics", nodeSVID)

	const socket = "kubelet/plugins_registry/csi.chancery.dev.sock"
	conn, err := grpc.NewClient("unix:"+old.path(socket), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(u.T, err)
	defer conn.Close()
	kubelet := csi.NewNodeClient(conn)
	volume := "kubelet/pods/" + uidOf("db") + "/volumes/kubernetes.io~csi/tls/mount"
	group := cmp.Or(os.Getgid(), 2000) // only root can choose any group
	attributes := map[string]string{"files": files}
	if crl != "" {
		attributes["crl"] = crl
	}
	old.eventually("the volume is published", func() (string, error) {
		mount := &csi.VolumeCapability_MountVolume{VolumeMountGroup: fmt.Sprint(group)}
		_, err := kubelet.NodePublishVolume(u.Context(), &csi.NodePublishVolumeRequest{
			TargetPath: old.path(volume), Readonly: true, VolumeContext: attributes,
			VolumeCapability: &csi.VolumeCapability{AccessType: &csi.VolumeCapability_Mount{Mount: mount}},
		})
		return "", err
	})
	old.stop(agent, server)
	old.write("mounts", old.mountOf(driver.PID(), volume))

	// pod has the volume's files, as the drivers' namespace shows them.
	pod := now
	pod.dir = fmt.Sprintf("/proc/%d/root%s", driver.PID(), old.path(filepath.Dir(volume)))
	entries, err := os.ReadDir(pod.path("mount"))
	check(u.T, err)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	keyFile := map[string]string{"pem": "svid_key.pem", "pkcs12": "keystore.p12"}[files]
	u.checkCovered(names, []string{keyFile, "bundle.pem", "..data"}, []string{"..*", "*.pem", "*.p12"})
	u.sites["pod"] = site{T: u.T, dir: pod.dir}
	u.handOver(nodeFiles("driver.pid", socket, "node/agent.consumers.writers")...)

	check(u.T, syscall.Kill(released, syscall.SIGTERM))
	now.eventually("the current driver runs", func() (string, error) {
		return os.Readlink(fmt.Sprintf("/proc/%d/exe", driver.PID()))
	}, filepath.Base(now.binary))
	before := pod.read("mount/" + keyFile)

	// The kubelet does not publish the volume again.
	server = now.startServer()
	agent = now.seesInPod(driver.PID(), uidOf("agent")).start("agent", "node", "/readyz")
	now.eventually("the SVID is renewed", func() (string, error) {
		return fmt.Sprint(pod.read("mount/"+keyFile) != before), nil
	}, "true")
	if files == "pem" {
		check(u.T, pod.verify("mount", now.read("roots.pem")))
	}
	after, err := filepath.Glob(pod.path("mount/*"))
	check(u.T, err)
	now.equal("the number of files", fmt.Sprint(len(after)), fmt.Sprint(len(names)))
	key, err := os.Stat(pod.path("mount/" + keyFile))
	check(u.T, err)
	now.equal("the key's group and mode",
		fmt.Sprintf("%d %o", key.Sys().(*syscall.Stat_t).Gid, key.Mode()), fmt.Sprint(group, " 640"))
	now.eventually("the volume is unpublished", func() (string, error) {
		_, err := kubelet.NodeUnpublishVolume(u.Context(), &csi.NodeUnpublishVolumeRequest{TargetPath: now.path(volume)})
		return "", err
	})
	if _, err := os.Stat(pod.path("mount")); !os.IsNotExist(err) {
		u.Errorf("the volume remains: %v", err)
	}
	now.stop(driver, agent, server)
}

// mountOf returns the line of a process's mount table for a directory of the site.
func (s site) mountOf(pid int, name string) string {
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", pid))
	check(s.T, err)
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, s.path(name)) {
			return line
		}
	}
	s.Fatalf("%s is not mounted", name)
	return ""
}
