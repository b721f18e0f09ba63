package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const driverSocket = "kubelet/plugins_registry/csi.chancery.dev.sock"

func volumeOf(podUID string) string {
	return "kubelet/pods/" + podUID + "/volumes/kubernetes.io~csi/tls/mount"
}

func (s site) driverCommand() string {
	check(s.T, os.MkdirAll(s.Path("kubelet/plugins_registry"), 0o700))
	return fmt.Sprintf("csi --node node-1 --socket-dir %s --kubelet-dir %s", s.Path("run"), s.Path("kubelet"))
}

// kubelet returns a client of the site's driver.
func (s site) kubelet() csi.NodeClient {
	conn, err := grpc.NewClient("unix:"+s.Path(driverSocket), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(s.T, err)
	s.Cleanup(func() { conn.Close() })
	return csi.NewNodeClient(conn)
}

// volume covers a pod's CSI volume: its files, and its mount, which is the driver's only record of the attributes
// files and crl. The volume is the directory "mount" of the site "pod".
func (r recorder) volume(files, crl string) {
	api := apiserver.Start(r, "")
	r.configureServer("server", sqlite, shortLived+", jwt: {}, "+r.configureNodeIn(api, "node"))
	r.run("authority init" + c)
	server := r.startServer()
	driver := r.withMounts("true").launch("driver", r.driverCommand())
	agent := r.seesInPod(driver.PID(), r.uidOf(api, "agent")).start("agent", "node", "/readyz")
	r.awaitHTTP("node", "/metrics", nodeSVID)

	volume := volumeOf(r.uidOf(api, "db"))
	attributes := map[string]string{"files": files}
	if crl != "" {
		attributes["crl"] = crl
	}
	kubelet := r.kubelet()
	r.eventually("the volume is published", func() (string, error) {
		mount := &csi.VolumeCapability_MountVolume{VolumeMountGroup: "2000"}
		_, err := kubelet.NodePublishVolume(r.Context(), &csi.NodePublishVolumeRequest{
			TargetPath: r.Path(volume), Readonly: true, VolumeContext: attributes,
			VolumeCapability: &csi.VolumeCapability{AccessType: &csi.VolumeCapability_Mount{Mount: mount}},
		})
		return "", err
	})
	r.stop(agent, server)
	r.write("mounts", r.mountOf(driver.PID(), volume))
	r.sites["pod"] = r.seenBy(driver, filepath.Dir(volume))
	r.handOver(nodeFiles(driverSocket, "node/agent.consumers.writers")...)
}

func (f fixture) volume() {
	var source, target, kind, options string
	fmt.Sscan(f.read("mounts"), &source, &target, &kind, &options)
	f.rejoinCluster()
	volume := volumeOf(f.uidOf(f.api, "db"))
	check(f.T, os.MkdirAll(f.Path(volume), 0o755))
	keyFile := "mount/svid_key.pem"
	if !f.others["pod"].has(keyFile) {
		keyFile = "mount/keystore.p12"
	}

	// The driver finds the release's mount, and the kubelet does not publish the volume again.
	server := f.resume()
	driver := f.withMounts(fmt.Sprintf("mount -t %s -o %s %s %s && cp -a %s/mount/..?* %[5]s/mount/* %[4]s",
		kind, options, source, f.Path(volume), f.others["pod"].Dir)).launch("driver", f.driverCommand())
	driver.WaitLog(f, timeout, "a volume is not being updated")
	pod := f.seenBy(driver, filepath.Dir(volume))
	before := pod.read(keyFile)
	names := pod.glob("mount/[^.]*")

	agent := f.seesInPod(driver.PID(), f.uidOf(f.api, "agent")).start("agent", "node", "/healthz")
	f.eventually("the SVID is renewed", func() (string, error) { return fmt.Sprint(pod.read(keyFile) != before), nil }, "true")
	f.equal("the files", fmt.Sprint(pod.glob("mount/[^.]*")), fmt.Sprint(names))
	key, err := os.Stat(pod.Path(keyFile))
	check(f.T, err)
	f.equal("the key's group and mode", fmt.Sprintf("%d %o", key.Sys().(*syscall.Stat_t).Gid, key.Mode()), "2000 640")
	_, err = f.kubelet().NodeUnpublishVolume(f.Context(), &csi.NodeUnpublishVolumeRequest{TargetPath: f.Path(volume)})
	check(f.T, err)
	if pod.has("mount") {
		f.Error("the volume remains")
	}
	f.stop(driver, agent, server)
}

// seenBy returns a directory of the site as a process's mount namespace shows it.
func (s site) seenBy(p *process.Process, dir string) site {
	seen := site{T: s.T}
	seen.Dir = fmt.Sprintf("/proc/%d/root%s", p.PID(), s.Path(dir))
	return seen
}

// mountOf returns the line of a process's mount table for a directory of the site.
func (s site) mountOf(pid int, name string) string {
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", pid))
	check(s.T, err)
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, s.Path(name)) {
			return line
		}
	}
	s.Fatalf("%s is not mounted", name)
	return ""
}
