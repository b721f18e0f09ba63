package selector

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
)

func TestMismatchesShowBothSides(t *testing.T) {
	testenv.NeedPrivileges(t)
	path, hash := install(t, "")
	cmd := exec.Command(path)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Gid: 0, Groups: []uint32{0, 61066}}}
	p := new(Attestor).Process(start(t, cmd).Peer)
	parse := func(lists ...string) (sets []Set) {
		for _, list := range lists {
			set, err := ParseAll(strings.Split(list, ","))
			must(err)
			sets = append(sets, set)
		}
		return sets
	}
	for wanted, actual := range map[string]string{
		"uid:7": "uid:0", "user:roto": "user:root", "gid:7": "gid:0 gid:61066", "group:roto": "group:root gid:61066",
		"path:/bin/other": "path:" + path, otherHash: "sha256:" + hash,
	} {
		if got := p.Mismatches(parse(wanted)); len(got) != 1 || got[0].Wanted != wanted || got[0].Actual != actual {
			t.Errorf("%s: got %+v, want %s", wanted, got, actual)
		}
	}

	var order []string
	for _, m := range p.Mismatches(parse("user:postgres", "uid:0", "user:roto", "user:root,path:/bin/other")) {
		order = append(order, m.Wanted)
	}
	if got, want := strings.Join(order, " "), "path:/bin/other user:roto user:postgres"; got != want {
		t.Errorf("got the order %s, want %s", got, want)
	}
	if got := p.Describe(); !strings.HasPrefix(got, "user:root, ") || !strings.HasSuffix(got, "path:"+path) {
		t.Errorf("the process is described as %s", got)
	}
}
