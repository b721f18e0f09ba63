package main

import (
	"context"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCompletionOffersTheServersNames(t *testing.T) {
	s := dailySite(t, "")
	s.serve()
	local, _, viewer := s.laptops()
	for _, name := range []string{"vm1", "vm2"} {
		s.sh("chancery join-token create -c server.yaml --name " + name + " | chancery join - --state-dir " + name)
	}
	s.sh("chancery machine evict vm2 -c server.yaml || test $? = 2")
	s.sh("chancery registration create -c server.yaml --id /db --machine vm1 --selector uid:1000")
	for line, want := range map[string]string{
		"machine evict":                 "vm1\n",
		"machine evict vm1":             "",
		"machine allow":                 "", // the eviction of a join token's machine blocks nothing
		"why":                           "vm1\n",
		"registration create --machine": "vm1\n",
		"rotate skip --machine":         "vm1\n",
		"registration delete":           `\S+\tspiffe://cluster.local/db\n`,
		"registration update":           `\S+\tspiffe://cluster.local/db\n`,
	} {
		for _, l := range []laptop{local, viewer} {
			o := l.expect("__complete "+line+" ''", 0, `\A`+want+":4\n")
			if !regexp.MustCompile(`\A(Completion ended.*\n)?\z`).MatchString(o.stderr) {
				t.Errorf("%s is not silent: %s", line, o.stderr)
			}
		}
	}
	if got := s.sh("chancery __complete machine evict -c server.yaml ''"); !strings.HasPrefix(got, "vm1\n") {
		t.Errorf("with -c: %s", got)
	}
}

// blockedMachines is a server with an evicted machine that is blocked, which takes an enrollment method.
type blockedMachines struct {
	adminv1.UnimplementedMachinesServer
	adminv1.UnimplementedOperatorServer
}

func (blockedMachines) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (
	*adminv1.ServerDescription, error,
) {
	return &adminv1.ServerDescription{Release: "devel"}, nil
}

func (blockedMachines) ListMachines(context.Context, *adminv1.ListMachinesRequest) (
	*adminv1.ListMachinesResponse, error,
) {
	return &adminv1.ListMachinesResponse{
		Machines: []*adminv1.EnrolledMachine{{Name: "vm1"}}, Evicted: []*adminv1.EvictedMachine{{Name: "vm2"}},
	}, nil
}

func TestCompletionOffersBlockedMachinesToAllow(t *testing.T) {
	t.Chdir(t.TempDir())
	server := grpc.NewServer()
	adminv1.RegisterMachinesServer(server, blockedMachines{})
	adminv1.RegisterOperatorServer(server, blockedMachines{})
	go server.Serve(pkitest.Must(net.Listen("unix", "admin.sock")))
	defer server.Stop()
	if got := completionsOf(t, "machine allow --admin admin.sock"); !slices.Equal(got, []string{"vm2", ":4"}) {
		t.Errorf("got %q", got)
	}
}

func TestCompletionIsSilentWithoutAServer(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	silent := pkitest.Must(net.Listen("unix", "silent.sock"))
	defer silent.Close()
	for _, server := range []string{"", "--admin missing.sock", "-c missing.yaml", "--admin silent.sock"} {
		var out strings.Builder
		args := append(strings.Fields("__complete machine evict "+server), "")
		code := run(t.Context(), args, nil, &out, &out)
		if got, _, _ := strings.Cut(out.String(), "Completion ended"); code != 0 || got != ":4\n" {
			t.Errorf("%q: exit code %d: %s", server, code, &out)
		}
	}
}

func TestCompletionOffersTheFormatsOfFiles(t *testing.T) {
	want := []string{"bundlemap", "combined", "pem", "pkcs12", ":4"}
	if got := completionsOf(t, "svid fetch --format"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCompletionOffersFilesOnlyForFiles(t *testing.T) {
	offersFiles := func(line string) bool { return !slices.Contains(completionsOf(t, line), ":4") }
	withFiles := []string{
		"authority import", "authority import-profile", "config check", "inspect", "jwt discovery", "log check-proof",
		"log verify", "policy check", "policy convert", "policy diff", "policy test", "proxy plaintext",
		"recovery-key create", "recovery-key sign", "spire follow", "state import", "svid fetch", "svid watch",
		"trust diff", "trust import",
	}
	mentionsPath := regexp.MustCompile(`\b(file|directory|socket|PEM)\b`)
	noPaths := []string{"format", "kind", "labels", "node-ip", "output", "signal"}
	for name, cmd := range leafCommands() {
		if got := offersFiles(name); got != slices.Contains(withFiles, name) {
			t.Errorf("%s: offers files: %t", name, got)
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			_, has := cmd.GetFlagCompletionFunc(f.Name)
			takesPath := f.NoOptDefVal == "" && mentionsPath.MatchString(f.Usage) && !slices.Contains(noPaths, f.Name)
			if takesPath && !has && len(f.Annotations) == 0 {
				t.Errorf("%s --%s seems to name a file; add it to fileFlags", name, f.Name)
			}
		})
	}
	for line, want := range map[string]bool{
		"rotate skip --because": false, "join-token create --ttl": false, "proxy bootstrap --ready": false,
		"rotate skip --certificate": false, "join --certificate": true,
		"authority csr --root": false, "authority init --root": true, "backup -o": true, "policy check -f": true,
	} {
		if got := offersFiles(line); got != want {
			t.Errorf("%s: offers files: %t", line, got)
		}
	}
}
