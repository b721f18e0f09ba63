package docs

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

const hostGuide = "docs/install/hosts.md"

var (
	// lookUpTable matches the pages that are generated or checked row by row, and that nobody reads from start to end.
	lookUpTable = regexp.MustCompile(`/(cli|config|findings|limits|metrics|reason-codes|enforcement|alerts)\.md$`)

	// walkThroughs are the pages that most readers follow, except those that need a cluster, which test/cluster runs.
	walkThroughs = []string{
		"start/tutorial.md", "install/hosts.md", "install/production.md", "identities/use-an-identity.md",
		"traffic/policy.md", "operate/rotation.md", "operate/revocation.md", "operate/migration.md",
		"operate/recovery.md", "operate/troubleshoot.md",
	}
)

func TestTheManualIsShort(t *testing.T) {
	const mostPages = 56
	count := 0
	for path := range pages(t) {
		if strings.HasPrefix(path, "docs/") && !lookUpTable.MatchString(path) {
			count++
		}
	}
	if count > mostPages {
		t.Errorf("there are %d pages; want at most %d: add to a page, or drop a subject that few need", count, mostPages)
	}
}

// TestWalkThroughsAreChecked requires that TestShellBlocks starts each of these pages in an empty directory, and has
// output to compare.
func TestWalkThroughsAreChecked(t *testing.T) {
	all := pages(t)
	for _, path := range walkThroughs {
		run := slices.DeleteFunc(all["docs/"+path].blocks, func(b block) bool { return b.skip != "" })
		if !slices.ContainsFunc(run, func(b block) bool { return b.output != "" }) {
			t.Errorf("%s shows no output that is checked", path)
		} else if !run[0].newDev && run[0].host == "" {
			t.Errorf("%s:%d does not start in an empty directory", path, run[0].line)
		}
	}
}

// becomeHost moves the session to an empty directory on a simulated host. It returns the script that sets the host up,
// and the changes that make a page's commands work there.
func (m *machine) becomeHost() (setup string, commands *strings.Replacer) {
	host := m.dir
	server := process.FreeAddr(m.t)
	root := process.Root(m.t)
	for _, name := range []string{"host.sh", "second-host.sh"} {
		setup += readFile(m.t, "test/docs/testdata/"+name)
	}
	metrics := process.FreeAddr(m.t)
	me, err := user.Current()
	if err != nil {
		m.t.Fatal(err)
	}
	m.dir = m.t.TempDir()
	m.env = append(m.env, "HOST="+host, "SERVER="+server, "UNITS="+filepath.Join(root, "deploy/systemd"))
	return setup, strings.NewReplacer(
		"/etc/chancery", host+"/etc/chancery",
		"/var/lib/chancery", host+"/var/lib/chancery",
		"chancery join --state-dir", "chancery join --state-dir", // an exception to the next pair
		"chancery join ", "chancery join --state-dir "+host+"/var/lib/chancery-agent ",
		"ca.example.org:8443", server,
		"user:billing", "uid:"+me.Uid,
		"user:shop", "uid:"+me.Uid,
		"unix:///run/chancery", "unix://"+host+"/run/chancery",
		"runuser -u billing -- hello-server", "hello-server", // it waits for its SVID, and must be the shell's own job
		"runuser -u billing -- ", "asBilling ",
		"runuser -u shop -- ", "onSecondHost ",
		"systemctl restart chancery-server", "systemctl stop chancery-server; systemctl start chancery-server",
		"echo 'metrics: 10.0.0.5:9443' >>", "sed -i 's/^metrics: .*/metrics: "+metrics+"/'", // host.sh has set the key
		"10.0.0.5:9443", metrics,
	)
}

// installSteps returns the commands of the guide that installs a host, for the blocks that continue there.
func installSteps(t *testing.T) (script string) {
	for _, b := range pages(t)[hostGuide].blocks {
		if b.host == "an installed" {
			break
		}
		if b.skip == "" {
			script += b.script
		}
	}
	return script
}

// withExamples builds the programs of examples/, and returns the script with them on its PATH and with a free port.
func withExamples(t *testing.T, script string) string {
	dir := os.Getenv("CHANCERY_EXAMPLES")
	if dir == "" {
		dir = t.TempDir()
		build := exec.Command("go", "build", "-o", dir, "./examples/hello-...")
		build.Dir = process.Root(t)
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("building the examples: %v\n%s", err, out)
		}
	}
	free := process.FreeAddr(t)
	addresses := strings.NewReplacer("127.0.0.1:8444", free, "0.0.0.0:8444", free, "vm1:8444", free)
	return fmt.Sprintf("PATH=%q:$PATH\n", dir) + addresses.Replace(script)
}
