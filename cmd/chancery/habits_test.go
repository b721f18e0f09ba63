package main

import (
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
)

func TestAgentUsesTheDefaultEnrollment(t *testing.T) {
	s := dailySite(t, "")
	s.serve()
	local, _, _ := s.laptops()
	local.expect("agent", 1, "no config file given")
	s.sh("chancery join-token create -c server.yaml --name vm1 | chancery join - --state-dir " + enrollmentDir)
	for line, want := range map[string]string{"-c ''": "no config file given", "--state-dir other": "other/"} {
		if out, err := s.try("chancery agent " + line); err == nil || !strings.Contains(out, want) {
			t.Errorf("agent %s: want a failure with %q, got %v: %s", line, want, err, out)
		}
	}
	s.start("agent", "--socket", s.path("vm1.sock"), "--metrics", "127.0.0.1:0")
	local.await("svid fetch --socket "+s.path("vm1.sock"), "/machine/vm1")
}

func TestADeniedAdminSocketNamesTheUserToRunAs(t *testing.T) {
	t.Setenv(cli.AdminEnv, "admin.sock")
	for _, c := range []struct {
		err  error
		want bool
	}{
		{&net.OpError{Op: "dial", Net: "unix", Err: os.NewSyscallError("connect", syscall.EACCES)}, true},
		{&net.OpError{Op: "dial", Net: "unix", Err: os.NewSyscallError("connect", syscall.ENOENT)}, false},
		{&net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.EACCES)}, false},
		{&os.PathError{Op: "open", Path: "svid.pem", Err: syscall.EACCES}, false},
	} {
		root := newRoot()
		status, _, _ := root.Find([]string{"status"})
		status.RunE = func(*cobra.Command, []string) error { return cli.Prefix("status", c.err) }
		var out strings.Builder
		code := execute(t.Context(), root, []string{"status"}, nil, &out, &out)
		if code != 1 || strings.Contains(out.String(), "as root or as the server's user") != c.want {
			t.Errorf("%v: exit code %d: %s", c.err, code, &out)
		}
	}
}
