package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

const noPlugins = "kustomize_disable_go_plugin_support"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a command in the repository, and returns its standard output.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = process.Root(t)
	cmd.Stderr = &stderr
	cmd.Env = append(os.Environ(), "MAKEFLAGS=") // not the variables of a make that runs this test
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s%s", name, args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func readYAML(t *testing.T, path string, into any) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(process.Root(t), path))
	check(t, err)
	check(t, yaml.Unmarshal(data, into))
}

type chartMetadata struct{ Version, AppVersion string }

// version returns the product's version.
func version(t *testing.T) string {
	var chart chartMetadata
	readYAML(t, "deploy/helm/chancery/Chart.yaml", &chart)
	if !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(chart.Version) || chart.AppVersion != chart.Version {
		t.Fatalf("Chart.yaml needs one version of the form MAJOR.MINOR.PATCH: %+v", chart)
	}
	return chart.Version
}

func TestEveryBuildHasTheChartsVersion(t *testing.T) {
	testenv.Program(t, "make")
	process.SkipShort(t)
	want := version(t)
	for _, target := range []string{"build", "image", "release"} {
		if commands := run(t, "make", "-n", target); !strings.Contains(commands, "-X main.version="+want+" ") {
			t.Errorf("make %s does not set the version %s:\n%s", target, want, commands)
		}
	}
	if got := run(t, "make", "-s", "version"); got != want {
		t.Errorf("make version prints %q, want %s", got, want)
	}
}

// A binary that links the package plugin is a quarter larger, because the linker must keep every exported method.
func TestNoBuildLinksGoPlugins(t *testing.T) {
	testenv.Program(t, "make")
	process.SkipShort(t)
	deps := run(t, "go", "list", "-deps", "-tags", noPlugins, "./cmd/chancery")
	if slices.Contains(strings.Fields(deps), "plugin") {
		t.Errorf("the tag %s no longer keeps the package plugin out", noPlugins)
	}
	for _, target := range []string{"build", "image"} {
		for tags, want := range map[string]string{"": "", "a,b": " a b", "a b": " a b"} {
			commands := run(t, "make", "-n", target, "TAGS="+tags)
			if !strings.Contains(commands, "-tags '"+noPlugins+want+"'") {
				t.Errorf("make %s TAGS=%q has the wrong tags:\n%s", target, tags, commands)
			}
		}
	}
	var config struct{ Builds []struct{ Tags []string } }
	readYAML(t, "deploy/release/goreleaser.yaml", &config)
	if len(config.Builds) != len(allTargets) {
		t.Errorf("GoReleaser has %d builds, want %v", len(config.Builds), allTargets)
	}
	for i, build := range config.Builds {
		if !slices.Contains(build.Tags, noPlugins) {
			t.Errorf("GoReleaser's build %d has the tags %v", i, build.Tags)
		}
	}
}

// The script runs in a copy, where a missing check would not delete the developer's dist/.
func TestBadSettingsAreRefusedBeforeBuilding(t *testing.T) {
	process.SkipShort(t)
	dir := t.TempDir()
	check(t, os.CopyFS(dir+"/deploy/release", os.DirFS(process.Root(t)+"/deploy/release")))
	for setting, want := range map[string]string{
		"TARGETS=linux/amd64 linux/riscv64":       "unknown target linux/riscv64",
		"TARGETS=darwin/arm64":                    "needs a Linux target",
		"IMAGE_REPOSITORY=images.test/chancery:1": "without a tag",
		"IMAGE_REPOSITORY=images.test/Chancery":   "lowercase",
	} {
		cmd := exec.Command("bash", dir+"/deploy/release/build.sh")
		cmd.Env = append(os.Environ(), "VERSION=1.0.0", "STAMP=none", "CHANCERY_TOOLS="+dir,
			"TARGETS=linux/amd64", "IMAGE_REPOSITORY=images.test:5000/a/chancery", setting)
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: want a failure with %q, got %v: %s", setting, want, err, out)
		}
	}
}
