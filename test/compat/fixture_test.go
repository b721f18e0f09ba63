package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/semver"

	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// fixture is one directory of a recorded case, as this tree uses it.
type fixture struct {
	site
	answers map[string]map[string]string // see recordedSite
	*recording
}

// recording is what the directories of a fixture share.
type recording struct {
	release string // that has recorded it, such as "0.1.0"
	others  map[string]fixture
	api     *apiserver.Server // has the recorded objects; nil if the server had no cluster
}

// latest stands for the release of what a test has just recorded.
const latest = "999.0.0"

// since reports whether the fixture is from this release or a later one.
func (r *recording) since(release string) bool { return atLeast(r.release, release) }

func atLeast(release, first string) bool { return semver.Compare("v"+release, "v"+first) >= 0 }

// answer returns what the release's server said to a command.
func (f fixture) answer(command string) string {
	f.Helper()
	answer := f.answers["server"][command]
	if answer == "" {
		f.Fatalf("the fixture has no answer to %s", command)
	}
	return answer
}

var listener = regexp.MustCompile(`(?:metrics|[lL]isten): "([^"]+)"`)

// openFixture unpacks a fixture, and calls use with its directory "ca" at the recorded time. Listeners and stores are
// new, so it replaces them in the configs.
func openFixture(t *testing.T, file, release string, use func(fixture)) {
	process.SkipShort(t)
	m, sites := extract(t, file)
	if m.UID != os.Getuid() {
		testenv.Missing(t, "the fixture's registrations and sockets are those of the user %d", m.UID)
	}
	_, err := buildWithClock()
	check(t, err)
	offset := time.Until(m.Time).Truncate(time.Second) + time.Second
	clock := clocktest.New(t)
	clock.Set(offset)

	all := &recording{release: release, others: map[string]fixture{}}
	moved := map[string]string{}
	config, _ := os.ReadFile(sites["ca"].Path("server.yaml")) // some cases have no server
	if match := postgresURL.FindSubmatch(config); match != nil {
		moved[string(match[1])] = postgresWithClock(t, m.Postgres, offset)
	}
	if match := kubeconfigPath.FindSubmatch(config); match != nil {
		all.api = apiServerWithClock(t, offset)
		loadKubernetes(t, all.api, m.Kubernetes)
		moved[string(match[1])] = all.api.AdminKubeconfig
	}
	var configs []string
	for _, recorded := range m.Sites {
		s := sites[recorded.Name]
		configs = append(configs, s.glob("*/machine.json")...)
		for _, name := range recorded.Inputs {
			if strings.HasSuffix(name, ".yaml") && s.has(name) {
				configs = append(configs, s.Path(name))
				for _, match := range listener.FindAllStringSubmatch(s.read(name), -1) {
					moved[match[1]] = process.FreeAddr(t)
				}
			}
		}
	}
	rewrite(t, configs, moved)
	for _, recorded := range m.Sites {
		s := sites[recorded.Name].withClock(offset)
		s.readAddresses(recorded.Inputs)
		all.others[recorded.Name] = fixture{s, recorded.Answers, all}
	}
	clock.Do(func() { use(all.others["ca"]) })
}

// rewrite replaces texts in files.
func rewrite(t *testing.T, files []string, replacements map[string]string) {
	var pairs []string
	for from, to := range replacements {
		pairs = append(pairs, from, to)
	}
	replacer := strings.NewReplacer(pairs...)
	for _, file := range files {
		text, err := os.ReadFile(file)
		check(t, err)
		write(t, file, replacer.Replace(string(text)))
	}
}

// readAddresses takes the addresses of a site's processes from those of the files that site.configure has written.
func (s *site) readAddresses(files []string) {
	for _, file := range files {
		name, isYAML := strings.CutSuffix(file, ".yaml")
		if !isYAML || !s.has(file) || !strings.HasPrefix(s.read(file), "{metrics:") {
			continue
		}
		s.metrics[name] = s.field(s.read(file), "metrics")
		if name == "server" {
			s.listen = s.field(s.read(file), "listen")
		}
	}
}

// resume starts this tree's server on the release's state. The server must migrate it, and give the recorded answers
// to all questions but these.
func (f fixture) resume(except ...string) *process.Process {
	f.Helper()
	checkMigrated := f.expectMigration()
	server := f.startServer()
	checkMigrated()
	for _, command := range allQuestions() {
		if !strings.Contains(fmt.Sprint(except), command) {
			f.awaitAnswers(c, command)
		}
	}
	return server
}

// restore imports the export into a new store, and returns the flag that selects its server.
func (f fixture) restore(keys string) string {
	f.Helper()
	f.configureServer("r/server", sqlite, keys)
	f.run("state import export -c r/server.yaml --as test --confirm cluster.local")
	return " -c r/server.yaml"
}

// startRestored is restore, and also starts the new store's server.
func (f fixture) startRestored(keys string) (config string, server *process.Process) {
	f.Helper()
	config = f.restore(keys)
	f.run("replica forget server" + config) // its issuance log stayed behind
	return config, f.start("server", "r/server", "/readyz")
}

// export has the release write the file "export", in this format.
func (r recorder) export(format int) {
	r.Helper()
	r.run("state export -o export" + c)
	var file struct{ Export struct{ Format int } }
	check(r.T, json.Unmarshal([]byte(r.read("export")), &file))
	r.equal("the export's format", fmt.Sprint(file.Export.Format), fmt.Sprint(format))
}

// recordedReleases returns the releases that have fixtures.
func recordedReleases(t *testing.T) (all []string) {
	dirs, err := filepath.Glob("testdata/*.*.*")
	check(t, err)
	for _, dir := range dirs {
		all = append(all, filepath.Base(dir))
	}
	return all
}
