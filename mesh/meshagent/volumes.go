package meshagent

import (
	"cmp"
	"io"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/mesh/inject/barrier"
)

// ownProgram is this process's executable.
var ownProgram = "/proc/self/exe"

// Volumes is the mesh's extension of the CSI driver. It supplies the volumes of an injected proxy.
func Volumes() []csi.VolumeKind {
	return []csi.VolumeKind{
		{Files: volumes.ProxyProgram, Publish: programCopies{}.publish},
		{Files: volumes.ProxyState, Writable: true, Publish: publishProxyState},
	}
}

// programCopies holds the paths of the copies that a driver has made of this program.
type programCopies map[string]bool

// publish mounts a directory with this program, which runs Envoy in a pod that release 0.9.0 injected.
//
// A pod keeps its release until the node reboots. The pods of a release share one copy through hard links, and with it
// their memory.
func (copies programCopies) publish(target csi.Target) error {
	if isMounted(target) {
		return nil
	}
	program := filepath.Join(target.Storage, "chancery")
	// A copy from before a reboot may be incomplete.
	err := cmp.Or(sys.MkdirAll(target.Storage, 0o755), sys.IgnoreMissing(sys.Remove(program)))
	if err == nil && !copies.link(program) {
		err = copyProgram(program)
	}
	if err != nil {
		return err
	}
	copies[program] = true
	return target.BindStorage()
}

// link makes path a hard link to a copy that this process has made earlier. It returns false if no such copy is
// left, because their pods are gone.
func (copies programCopies) link(path string) bool {
	for earlier := range copies {
		if sys.Between(earlier, path, os.Link) == nil {
			return true
		}
		delete(copies, earlier)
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

// publishProxyState mounts a tmpfs for an injected proxy's bootstrap. Only the pods of release 0.9.0 use its barrier.
func publishProxyState(target csi.Target) error {
	if !isMounted(target) {
		if err := target.MountTmpfs("proxy", capture.ProxyUID); err != nil {
			return err
		}
	}
	return barrier.CloseAbandoned(target.Path)
}

// isMounted reports whether a volume of an injected proxy is in place. Neither kind is ever empty.
func isMounted(target csi.Target) bool {
	entries, _ := os.ReadDir(target.Path)
	return len(entries) > 0
}
