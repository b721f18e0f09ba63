package docs

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

const (
	corePages = 12
	// coreWords limits the core pages together. It counts as `wc -w` does, so it includes commands and output.
	coreWords = 12000

	hostGuide = "docs/start/install-hosts.md"
)

// notRun are the core pages without a block that runs here: one has no commands, and test/cluster runs the others.
var notRun = []string{"docs/start/concepts.md", "docs/start/install-kubernetes.md", "docs/guides/mutual-tls.md"}

func isCore(path string) bool {
	return strings.HasPrefix(path, "docs/start/") || strings.HasPrefix(path, "docs/guides/")
}

func TestCorePagesAreShort(t *testing.T) {
	count := 0
	words := 0
	for path, p := range pages(t) {
		if isCore(path) {
			count++
			words += p.words
		}
	}
	t.Logf("%d core pages have %d words", count, words)
	if count != corePages || words > coreWords {
		t.Errorf("want %d pages with at most %d words; move details to the reference", corePages, coreWords)
	}
}

// TestCorePagesAreChecked requires that TestShellBlocks starts each core page in an empty directory, and has output to
// compare.
func TestCorePagesAreChecked(t *testing.T) {
	for path, p := range pages(t) {
		if !isCore(path) || slices.Contains(notRun, path) {
			continue
		}
		run := slices.DeleteFunc(slices.Clone(p.blocks), func(b block) bool { return b.skip != "" })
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
		" chancery-backup.timer", "",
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
