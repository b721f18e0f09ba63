package agent

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	own   = "2c48913c-b29f-11e7-9350-020968147796"
	other = "72f7f152-440c-66ac-9084-e0fc1d8a910c"
)

func TestCgroups(t *testing.T) {
	expand := strings.NewReplacer("OWN_", strings.ReplaceAll(own, "-", "_"), "OWN", own, "OTHER", other).Replace
	for name, c := range map[string]struct{ root, cgroups, want string }{
		"v2 cgroupfs":   {"", "0::/kubepods/burstable/podOWN/9bca", own},
		"v2 guaranteed": {"", "0::/kubepods/podOWN/9bca", own},
		"v2 systemd containerd": {"",
			"0::/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-podOWN_.slice/cri-containerd-9bca.scope", own},
		"v2 systemd CRI-O":      {"", "0::/kubepods.slice/kubepods-podOWN_.slice/crio-9bca.scope/container", own},
		"v1 cgroupfs CRI-O":     {"", "5:rdma:/\n4:cpu,cpuacct:/kubepods/podOWN/crio-9bca\n3:pids:/kubepods/podOWN/crio-9bca\n0::/\n", own},
		"v1 systemd":            {"", "1:name=systemd:/kubepods.slice/kubepods-podOWN_.slice/cri-containerd-9bca.scope", own},
		"mixed drivers":         {"", "3:pids:/system.slice/containerd.service/kubepods-burstable-podOWN_.slice:cri-containerd:9bca", own},
		"kind":                  {"", "0::/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-podOWN_.slice/cri-containerd-9bca.scope", own},
		"relative, same class":  {"", "0::/../../kubepods-burstable-podOWN_.slice/cri-containerd-9bca.scope", own},
		"relative, other class": {"", "0::/../../../besteffort/podOWN/9bca", own},
		"crun":                  {"", "0::/../../../kubepods-podOWN_.slice/cri-containerd-9bca.scope/container", own},
		"forged below crun": {"", "0::/../../../kubepods-podOWN_.slice/cri-containerd-9bca.scope/container/" +
			"kubepods.slice/kubepods-podOTHER_.slice/cri-containerd-1234.scope/container", own},
		"custom root":          {"/k8s", "0::/k8s/kubepods/podOWN/9bca", own},
		"cluster in a pod":     {"", "0::/kubepods/podOWN/9bca/kubepods/podOTHER/1234", own},
		"unknown root":         {"", "0::/k8s/kubepods/podOWN/9bca", ""},
		"host process":         {"", "0::/system.slice/sshd.service", ""},
		"delegated to a user":  {"", "0::/user.slice/user-1000.slice/user@1000.service/kubepods/podOWN/9bca", ""},
		"delegated, relative":  {"", "0::/../../../../user.slice/kubepods/podOWN/9bca", ""},
		"inside a static pod":  {"", "0::/kubepods/pod0123456789abcdef0123456789abcdef/9bca/kubepods/podOWN/1", ""},
		"hierarchies disagree": {"", "4:cpu:/kubepods/podOWN/9bca\n3:pids:/kubepods/podOTHER/1234\n", ""},
		"empty":                {},
	} {
		if got, err := newAttestor(c.root, "0::/").parse(expand(c.cgroups)); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestTheContainerOfACgroup(t *testing.T) {
	id := strings.Repeat("9bca", 16)
	expand := strings.NewReplacer("OWN_", strings.ReplaceAll(own, "-", "_"), "OWN", own, "OTHER", other, "ID", id,
		"NEXT", strings.Repeat("1234", 16)).Replace
	const slice = "0::/kubepods.slice/kubepods-podOWN_.slice/"
	for cgroups, found := range map[string]bool{
		"0::/kubepods/burstable/podOWN/ID\n":                                               true,
		"5:rdma:/\n4:cpu:/kubepods/podOWN/crio-ID\n3:pids:/kubepods/podOWN/crio-ID\n0::/":  true,
		"3:pids:/system.slice/containerd.service/kubepods-podOWN_.slice:cri-containerd:ID": true,
		"0::/../../kubepods-burstable-podOWN_.slice/cri-containerd-ID.scope":               true,
		"0::/../../../besteffort/podOWN/ID":                                                true,
		"0::/kubepods/podOWN/ID/kubepods/podOTHER/NEXT":                                    true,

		slice + "cri-containerd-ID.scope": true,
		slice + "docker-ID.scope":         true,
		slice + "crio-ID.scope/container": true,
		slice + "crio-conmon-ID.scope":    false,

		"0::/kubepods/podOWN/crio-conmon-ID":                         false,
		"0::/kubepods/podOWN/ID0":                                    false,
		"0::/kubepods/podOWN/other/ID":                               false,
		"0::/system.slice/docker-ID.scope":                           false,
		"4:cpu:/kubepods/podOWN/ID\n3:pids:/kubepods/podOWN/NEXT":    false,
		"4:cpu:/kubepods/podOWN/ID\n3:pids:/kubepods/podOTHER/ID":    false,
		"4:cpu:/kubepods/podOWN/ID\n3:pids:/kubepods/podOWN/monitor": false,
	} {
		pod, got := newAttestor("", "0::/").Container(expand(cgroups))
		if (found && (pod != own || got != id)) || (!found && pod+got != "") {
			t.Errorf("%q: got container %q of pod %q", cgroups, got, pod)
		}
	}
}

// With cgroup v1, a node that is a container sees its host's paths.
func TestNestedNodes(t *testing.T) {
	const (
		agent = "/kubepods/burstable/pod11111111-2222-3333-4444-555555555555/a1"
		web   = "/kubepods/besteffort/pod" + own + "/b2"
		outer = "/kubepods/pod" + other + "/c3"
	)
	for name, c := range map[string]struct{ agent, caller, want string }{
		"in Docker":    {"3:pids:/docker/d0c" + agent, "3:pids:/docker/d0c" + web, own},
		"doubled":      {"3:pids:/kubepods" + agent, "3:pids:/kubepods" + web, own},
		"in a pod":     {"3:pids:" + outer + agent, "3:pids:" + outer + web, own},
		"another node": {"3:pids:/docker/d0c" + agent, "3:pids:/docker/e1d" + web, ""},
		"a root for each hierarchy": {"3:pids:/docker/d0c" + agent + "\n1:name=systemd:/docker/d0c/docker/d0c" + agent,
			"1:name=systemd:/docker/d0c/docker/d0c" + web, own},
		"delegated to a user": {"3:pids:/docker/d0c" + agent, "3:pids:/docker/d0c/user.slice" + web, ""},
		"forged below a pod":  {"3:pids:/docker/d0c" + agent, "3:pids:/docker/d0c" + web + outer, own},
		"not nested":          {"3:pids:" + agent, "3:pids:/docker/d0c" + web, ""},
	} {
		if got, err := newAttestor("", c.agent).parse(c.caller); got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestUnverifiableProcesses(t *testing.T) {
	for want, peer := range map[string]socket.Peer{
		ReasonNotVisible: {},
		ReasonExited:     {PID: int32(os.Getpid()), Start: 1}, // an earlier process with this PID
	} {
		_, err := NewAttestor("").PodUID(peer)
		if r, ok := errors.AsType[*sds.Refused](err); !ok || r.Reason != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestOnlyAContainerOfTheOwnPodIsASibling(t *testing.T) {
	for path, want := range map[string]bool{
		"/../4f1c": true, "/../cri-containerd-4f1c.scope": true, "/../../crio-4f1c.scope/container": true,
		"/../../cri-containerd-4f1c.scope/container": true, "/../../docker-4f1c.scope/container": true,
		"/../../kubepods-pod4f1c.slice/container": false, "/../../pod4f1c/container": false,
		"/../../../kubepods-pod4f1c.slice/cri-containerd-4f1c.scope/container": false,
		"/../../cri-containerd-4f1c.scope/container/delegated":                 false,
		"/../../cri-containerd-4f1c.scope/other":                               false,
		"/../../../cri-containerd-4f1c.scope/container":                        false,
		"/../kubepods-pod4f1c.slice:cri-containerd:4f1c":                       false,
		"/": false, "/..": false, "/../..": false, "/../4f1c/delegated": false, "/../../pod4f1c/4f1c": false,
		"/../../../../system.slice/a.service": false, "/a:b:/../4f1c": false, "/../../pod4f1c/crio-4f.scope/container": false,
	} {
		if sibling.MatchString("0::"+path+"\n") != want {
			t.Errorf("%s: want %t", path, want)
		}
	}
}

func TestAProcessOutsideTheKubeletsCgroupsHasNoPod(t *testing.T) {
	l := pkitest.Must(net.Listen("unix", filepath.Join(t.TempDir(), "s")))
	defer l.Close()
	defer pkitest.Must(net.Dial("unix", l.Addr().String())).Close()
	conn, self, err := socket.Credentials{}.ServerHandshake(pkitest.Must(l.Accept()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	attestor := &Attestor{regexp.MustCompile(`^/no-such-root/` + cgroupPodUID)} // the test itself may run in a pod
	_, err = attestor.PodUID(self.(socket.Info).Peer)
	if r, ok := errors.AsType[*sds.Refused](err); !ok || r.Reason != ReasonNotInPod {
		t.Errorf("got %v", err)
	}
}
