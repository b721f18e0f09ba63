package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
)

// This file finds the Kubernetes pod of the process at the other end of a Unix socket, from its cgroup.

// Reasons for refusing a caller. They are sent to the caller and used as metric labels.
const (
	ReasonNotVisible = "process_not_visible"
	ReasonExited     = "process_exited"
	ReasonNotInPod   = "not_in_a_pod"
)

// Attestor maps processes to pods.
type Attestor struct{ pattern *regexp.Regexp }

// The parts of a pod's cgroup path. These are examples, for the kubelet's two cgroup drivers and two special cases:
//
//	/kubepods/burstable/podUID/CONTAINER                                               (cgroupfs)
//	/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podUID.slice/CONTAINER (systemd)
//	/../../kubepods-burstable-podUID.slice/CONTAINER                                   (cgroupUp)
//	/system.slice/containerd.service/kubepods-burstable-podUID.slice:RUNTIME:CONTAINER (cgroupMixed)
//
// systemd writes the UID with underscores. A pod of the class Guaranteed has no QoS part.
const (
	cgroupPodUID   = `([0-9a-f]{8}(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12})`
	cgroupQoS      = `(?:burstable|besteffort)`
	cgroupSlice    = `/(?:[a-z0-9_]+-)*kubepods`
	cgroupTop      = `(?:/kubepods|` + cgroupSlice + `\.slice)`
	cgroupClass    = `(?:/` + cgroupQoS + `|` + cgroupSlice + `-` + cgroupQoS + `\.slice)?`
	cgroupPodSlice = cgroupSlice + `(?:-` + cgroupQoS + `)?-pod` + cgroupPodUID + `\.slice`
	cgroupPodPart  = `(?:/pod` + cgroupPodUID + `|` + cgroupPodSlice + `)/`
	// An agent in its own cgroup namespace sees paths relative to its container.
	cgroupUp = `(?:/\.\.)+`
	// containerd with the cgroupfs driver under a kubelet with the systemd driver.
	cgroupMixed = `(?:/system\.slice/(?:containerd|k3s|k3s-agent|rke2-agent|rke2-server)\.service|` + cgroupUp + `)?` + cgroupPodSlice + `:`
)

// NewAttestor returns an attestor for a kubelet with this cgroupRoot. If it is empty, the attestor knows the usual
// roots and the one above this process's own pod, which differs per node where nodes are containers.
//
// A path is matched from its start, through directories that only root can create. A pod or a user with a delegated
// cgroup can name subdirectories freely, so a pod UID found further down proves nothing.
func NewAttestor(cgroupRoot string) *Attestor {
	own, _ := os.ReadFile("/proc/self/cgroup") // without it, the usual roots remain
	return newAttestor(cgroupRoot, string(own))
}

// newAttestor builds the pattern of a pod's cgroup path. ownCgroups is the content of /proc/self/cgroup. Each of the
// pattern's groups captures the pod's UID in one form of the path.
func newAttestor(cgroupRoot, ownCgroups string) *Attestor {
	root := regexp.QuoteMeta(strings.TrimSuffix(cgroupRoot, "/"))
	if cgroupRoot == "" {
		// Own roots come first: on a node that is itself a pod, the usual ones would match that outer pod.
		root = `(?:` + strings.Join(append(rootPatterns(ownCgroups), `/kubelet`, `/kubelet\.slice`, ``), `|`) + `)`
	}
	return &Attestor{regexp.MustCompile(`^(?:(?:(?:` + cgroupUp + `)?` + root + cgroupTop + `|` + cgroupUp + `)` + cgroupClass +
		cgroupPodPart + `|` + cgroupMixed + `)`)}
}

// rootPatterns returns what precedes the innermost pod in each line of /proc/PID/cgroup, quoted.
func rootPatterns(cgroups string) (roots []string) {
	line := regexp.MustCompile(`(?m)^[^:\n]*:[^:\n]*:(/.*)` + cgroupTop + cgroupClass + cgroupPodPart)
	for _, match := range line.FindAllStringSubmatch(cgroups, -1) {
		if root := regexp.QuoteMeta(strings.ToValidUTF8(match[1], "?")); !slices.Contains(roots, root) {
			roots = append(roots, root)
		}
	}
	return roots
}

// PodUID returns the UID of a peer's pod. The error is an *sds.Refused.
func (a *Attestor) PodUID(p socket.Peer) (string, error) {
	cgroups, err := cgroupsOf(p)
	if err != nil {
		return "", err
	}
	uid, err := a.parse(cgroups)
	if err != nil {
		return "", &sds.Refused{Reason: ReasonNotInPod, Err: err}
	}
	return uid, nil
}

// sibling matches the cgroup of another container of this process's pod, as seen from a cgroup namespace, such as
// "0::/../cri-containerd-9bca.scope". That path does not name the pod. crun puts a container one level below its scope.
// A pod's own cgroup is never a scope, so that form cannot lead into another pod. With mixed drivers, a name with
// colons is that of any pod's container.
var sibling = regexp.MustCompile(
	`(?m)^[^:\n]*:[^:\n]*:/\.\./(?:[^./:\n][^/:\n]*|\.\./[a-z][a-z0-9-]*-[0-9a-f]+\.scope/container)$`)

// IsSibling reports whether a peer for which PodUID finds no pod is root in another container of the agent's pod.
func IsSibling(p socket.Peer) bool {
	cgroups, _ := cgroupsOf(p)
	return p.UID == 0 && p.PodUID == "" && sibling.MatchString(cgroups)
}

// cgroupsOf returns the content of a peer's /proc/PID/cgroup. The error is an *sds.Refused.
func cgroupsOf(p socket.Peer) (string, error) {
	if p.PID <= 0 {
		return "", &sds.Refused{Reason: ReasonNotVisible,
			Err: errors.New("the agent needs the host's PID namespace (hostPID)")}
	}
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", p.PID))
	if err != nil {
		return "", &sds.Refused{Reason: ReasonNotVisible, Err: err}
	}
	if !p.Alive() { // the PID may have been reused before the read
		return "", &sds.Refused{Reason: ReasonExited}
	}
	return string(cgroups), nil
}

// parse returns the pod's UID from the content of /proc/PID/cgroup. With cgroup v1, all hierarchies that name a pod
// must agree.
func (a *Attestor) parse(cgroups string) (string, error) {
	found := ""
	for uid := range a.pods(cgroups) {
		if found != "" && found != uid {
			return "", fmt.Errorf("the process is in the cgroups of two pods, %s and %s", found, uid)
		}
		found = uid
	}
	if found == "" {
		return "", fmt.Errorf("no pod in cgroups %.1000q; if the kubelet has a cgroupRoot, set node.cgroupRoot",
			cgroups)
	}
	return found, nil
}

// pods yields a pod's UID and the path below that pod, for each line of /proc/PID/cgroup that names one. The lines are
// ID:CONTROLLERS:PATH.
func (a *Attestor) pods(cgroups string) iter.Seq2[string, string] {
	return func(yield func(uid, below string) bool) {
		previous := "" // most hierarchies have the same path
		for line := range strings.Lines(cgroups) {
			fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
			if len(fields) < 3 || fields[2] == previous {
				continue
			}
			previous = fields[2]
			match := a.pattern.FindStringSubmatch(fields[2])
			if match != nil && !yield(strings.ReplaceAll(cmp.Or(match[1:]...), "_", "-"), fields[2][len(match[0]):]) {
				return
			}
		}
	}
}

// containerCgroup matches the path of a container below its pod, and captures its ID. It does not match
// crio-conmon-ID, which has CRI-O's monitor of that container.
var containerCgroup = text.NewPattern(`^(?:(?:cri-containerd|crio|docker)[-:])?([0-9a-f]{64})(?:\.scope)?(?:/|$)`)

// Container returns the pod's UID and the container's ID from the content of /proc/PID/cgroup. Both are empty unless
// all hierarchies that name a pod name the same container.
func (a *Attestor) Container(cgroups string) (podUID, id string) {
	for uid, below := range a.pods(cgroups) {
		match := containerCgroup.FindStringSubmatch(below)
		if match == nil || (id != "" && (podUID != uid || id != match[1])) {
			return "", ""
		}
		podUID = uid
		id = match[1]
	}
	return podUID, id
}

// RunningPods returns the UIDs of the pods that have a process. proc is the host's /proc.
func (a *Attestor) RunningPods(proc fs.FS) (map[string]bool, error) {
	entries, err := fs.ReadDir(proc, ".")
	if err != nil {
		return nil, err
	}
	running := map[string]bool{}
	for _, e := range entries {
		if _, err := strconv.Atoi(e.Name()); err != nil {
			continue
		}
		cgroups, err := fs.ReadFile(proc, e.Name()+"/cgroup")
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH) {
			return nil, err
		}
		if uid, err := a.parse(string(cgroups)); err == nil {
			running[uid] = true
		}
	}
	return running, nil
}
