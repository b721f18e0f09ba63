package csi

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/gate"
)

// ownProgram is this process's executable.
var ownProgram = "/proc/self/exe"

// publishProgram mounts a directory with this program, which runs Envoy in an injected pod's stock image.
//
// The directory is among the pod's own on the node's disk, so the kubelet removes it with the pod. A pod keeps its
// release until the node reboots. The pods of a release share one copy through hard links, and with it their memory.
func (d *driver) publishProgram(target string) error {
	if isMounted(target) {
		return nil
	}
	dir := filepath.Join(d.KubeletDir, "pods", d.podOf(target), "plugins", d.Name, filepath.Base(filepath.Dir(target)))
	program := filepath.Join(dir, "chancery")
	// A copy from before a reboot may be incomplete.
	err := cmp.Or(sys.MkdirAll(dir, 0o755), sys.IgnoreMissing(sys.Remove(program)))
	if err == nil && !d.linkProgram(program) {
		err = copyProgram(program)
	}
	if err != nil {
		return err
	}
	d.programs[program] = true
	d.shareWithPods(dir)
	return bind(dir, target)
}

// linkProgram makes path a hard link to a copy that this process has made earlier. It returns false if no such copy is
// left, because their pods are gone.
func (d *driver) linkProgram(path string) bool {
	for earlier := range d.programs {
		if sys.Between(earlier, path, os.Link) == nil {
			return true
		}
		delete(d.programs, earlier)
	}
	return false
}

func copyProgram(path string) error {
	from, err := os.Open(ownProgram)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := sys.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o555)
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return cmp.Or(err, to.Close())
}

// publishProxyState mounts a tmpfs for an injected proxy's bootstrap and gate. The kubelet calls again when it restarts.
func (d *driver) publishProxyState(target string) error {
	if !isMounted(target) {
		options := fmt.Sprintf("%s,mode=0755,uid=%d,gid=%[2]d", volumeSize, capture.ProxyUID)
		if err := mountTmpfs(d.Name+":proxy", target, options); err != nil {
			return err
		}
	}
	return gate.CloseAbandoned(target)
}
