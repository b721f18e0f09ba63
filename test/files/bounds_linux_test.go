package files

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/deploy/preflight"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/regfile"
	"github.com/chancery-project/chancery/mesh/cmd/policy"
	"github.com/chancery-project/chancery/mesh/meshagent"
	"github.com/chancery-project/chancery/mesh/meshsync/meshclient"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// A reader reads one kind of file, and returns the error that its user gets or the log shows.
type reader struct {
	name string
	file string // its base name, if that matters
	read func(path string) error
	// dense is a file within the size limit that takes far more memory decoded, and refusal is part of its error.
	dense   func() string
	refusal string
}

func second[T any](_ T, err error) error { return err }

func logged(open func(*slog.Logger)) error {
	var log bytes.Buffer
	if open(slog.New(slog.NewTextHandler(&log, nil))); log.Len() > 0 {
		return errors.New(log.String())
	}
	return nil
}

func command(args ...string) func(string) error {
	return func(file string) error {
		var out bytes.Buffer
		cmd := policy.Command("")
		cmd.SetArgs(append(slices.Clone(args), file))
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		cmd.SilenceUsage = true
		if err := cmd.Execute(); err != nil {
			return fmt.Errorf("%w: %.2000s", err, &out)
		}
		return nil
	}
}

func watched(file string) error {
	w := policyserver.NewWatcher(policyserver.FilesConfig{
		Paths: []string{file}, Logger: slog.New(slog.DiscardHandler),
		Take: func(file string, data []byte) error {
			docs, err := yamldoc.Read(data)
			if err != nil {
				return fmt.Errorf("%s: %w", file, err)
			}
			return second(registry.New(nil).ReadDocuments(file, "default", docs))
		},
	})
	if w.Poll(); !w.Synced() {
		return errors.New(strings.Join(w.Failures(0), "; "))
	}
	return nil
}

func readConfig(file string) error {
	data, err := config.Read(file)
	if err != nil {
		return err
	}
	return config.Decode(data, new(struct{}))
}

func lastGood(file string) error {
	return logged(func(l *slog.Logger) { policyserver.NewLastGood(file, l).Restore(nil, nil, nil) })
}

// repeated returns a file that repeats an item to fill about size bytes.
func repeated(before, item string, size int, after string) func() string {
	return func() string { return before + strings.Repeat(item, size/len(item)) + after }
}

const (
	mib      = 1 << 20
	tooDense = "keys and list items"
)

var readers = []reader{
	{"manifest", "", command("check"), repeated("{kind: A, x: [", "1,", 15*mib, "1]}"), tooDense},
	{"manifest in JSON", "", command("check"), repeated(`{"kind":"List","items":[{"x":[`, "1,", mib, "1]}]}"), tooDense},
	{"manifest of many documents", "", command("check"), repeated("", "~\n---\n", 2*mib, ""), "20000 objects"},
	{"List of many items", "", command("check"), repeated("kind: List\nitems:\n", "- a\n", mib, ""), "20000 objects"},
	{"server's manifest", "", watched, repeated("kind: A\nx: &a [*a]\ny:\n", "- a:\n", 15*mib, ""), tooDense},
	{"kustomization", "kustomization.yaml", command("check"), repeated("resources: [", "a,", mib, "a]"), tooDense},
	{"mesh config", "", command("check", ".", "--mesh-config"), repeated("x: [", "1,", 15*mib, "1]"), tooDense},
	{"Linkerd config", "", command("check", ".", "--linkerd-config"), repeated("x: [", "1,", 15*mib, "1]"), tooDense},
	{"config", "", readConfig, repeated("x: [", "{a},", mib-16, "1]"), tooDense},
	{"kubeconfig", "", func(file string) error {
		_, _, err := kube.Client(file)
		return err
	}, repeated("clusters: [", "{},", 15*mib, "{}]"), tooDense},
	{"chart values", "", func(file string) error {
		return second(preflight.Sources{Files: []string{file}}.Load())
	}, repeated("x: [", "{},", 15*mib, "{}]"), tooDense},
	{"registrations", "", func(file string) error {
		data, err := infile.Read(file, regfile.MaxSize)
		if err != nil {
			return err
		}
		var in regfile.Input
		if err := in.Add("", data); err != nil {
			return err
		}
		return second(in.Convert(nil))
	}, repeated("[", "1,", 7*mib, "1]"), tooDense},
	{"last valid objects", "", lastGood, repeated(`{"version":1,"objects":[{"from":"`, "x", 17*mib, `"}]}`), "an object"},
	{"naming cache", "", func(file string) error {
		return logged(func(l *slog.Logger) { client.OpenNaming(client.NamingConfig{File: file, Logger: l}) })
	}, repeated(`{"format":1,"services":[`, "{},", 15*mib, "{}]}"), "a list has more"},
	{"policy cache", "", func(file string) error {
		return logged(func(l *slog.Logger) { meshclient.OpenPolicies(meshclient.PolicyConfig{File: file, Logger: l}) })
	}, repeated(`{"format":1,"readings":[`, "{},", 3*mib, "{}]}"), "a list has more"},
	{"consumer table", "", func(file string) (err error) {
		return errors.Join(logged(func(l *slog.Logger) {
			_, err = consumers.Open(consumers.Config{File: file, Logger: l})
		}), err)
	}, repeated(`{"rows":[`, `{"svids":[`+strings.Repeat("{},", 1000)+"{}]},", 31*mib, "{}]}"), "in total"},
	{name: "machine", file: "machine.json", read: func(file string) error {
		return second(join.Load(filepath.Dir(file)))
	}},
	{name: "high-water mark", read: func(file string) error {
		return second(replica.ReadHighWaterMark(file, trust.Domain{}, nil))
	}},
	{name: "labels", read: func(file string) error { return second(meshagent.ReadLabels(file)) }},
	{name: "token", read: func(file string) error { return second(client.TokenFile(file)(context.Background())) }},
	{name: "CA files", read: func(file string) error { return second(pki.ReadFile(file)) }},
	{name: "sealing key", read: func(file string) error { return second(keys.LoadSealer(file)) }},
	{name: "password", read: func(file string) error { return second(svidfiles.ReadPassword(file)) }},
	{name: "log key", read: func(file string) error { return second(issuelog.ReadSmall(file)) }},
	{name: "compressed log", file: "000.zst", read: func(file string) error {
		return second(issuelog.ReadCompressed(strings.TrimSuffix(file, ".zst")))
	}},
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// refused verifies that read fails with an error that matches want, and allocates at most limit bytes in total.
func refused(t *testing.T, read func() error, want string, limit uint64) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := read()
	runtime.ReadMemStats(&after)
	if err == nil || !regexp.MustCompile(want).MatchString(err.Error()) {
		t.Errorf("got %.300v, want an error with %q", err, want)
	}
	if n := after.TotalAlloc - before.TotalAlloc; n > limit && !raceDetector() {
		t.Errorf("allocated %d MiB; the limit is %d", n/mib, limit/mib)
	}
}

func raceDetector() bool {
	info, _ := debug.ReadBuildInfo()
	return slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

func TestBadFilesAreRefused(t *testing.T) {
	for _, r := range readers {
		try := func(kind, want string, create func(file string) error) {
			t.Run(r.name+"/"+kind, func(t *testing.T) {
				file := filepath.Join(t.TempDir(), cmp.Or(r.file, "input"))
				must(t, create(file))
				refused(t, func() error { return r.read(file) }, want, 80*mib)
			})
		}
		try("FIFO", "regular file", func(file string) error { return syscall.Mkfifo(file, 0o600) })
		try("device", "regular file", func(file string) error { return os.Symlink("/dev/zero", file) })
		try("oversized", "larger than|more than|too large", func(file string) error {
			return errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, 1<<30))
		})
		if r.dense != nil {
			try("dense", r.refusal, func(file string) error { return os.WriteFile(file, []byte(r.dense()), 0o600) })
		}
	}
}

func TestCompressedExportIsBounded(t *testing.T) {
	member, err := backup.Compress(make([]byte, mib))
	must(t, err)
	refused(t, func() error {
		_, _, err := backup.OpenExport(bytes.Repeat(member, 1000), nil)
		return err
	}, "larger than", 128*mib)
}

// A shell's process substitution is a pipe, and must keep working.
func TestInheritedPipeIsRead(t *testing.T) {
	for _, read := range []func(string) error{readConfig, command("check", "--allow-empty")} {
		r, w, err := os.Pipe()
		must(t, err)
		defer r.Close()
		must(t, errors.Join(second(w.WriteString("# nothing\n")), w.Close()))
		must(t, read(fmt.Sprintf("/dev/fd/%d", r.Fd())))
	}
}

// worst holds files that are just within the limits, and take the most memory for their size.
var worst = []struct {
	name  string
	read  func(string) error
	text  func() string
	limit int  // peak resident memory without mapped files, in MiB
	full  bool // only in a full run
}{
	{"config", readConfig, repeated("x: [", "{a},", 2*yamldoc.MaxConfigEntries-16, "a]"), 64, false},
	{"object", watched, repeated("kind: A\nx: [&a a, *a,", "{a},", 2*yamldoc.MaxObjectEntries-32, "a]"), 208, false},
	{"nested mappings", watched, repeated("kind: A\nx:\n", "- a:\n   b:\n", 3*yamldoc.MaxObjectEntries, ""), 208, true},
	{"file", watched, func() string {
		return strings.Repeat(repeated("---\nkind: A\nx: [", "{a},", 2*yamldoc.MaxObjectEntries-32, "a]\n")(), 6)
	}, 208, true},
	{"List", watched, repeated("kind: List\nitems:\n",
		"- {kind: A, x: ["+strings.Repeat("{a: "+strings.Repeat("b", 40)+"},", 100)+"]}\n", 14*mib, ""), 208, true},
	{"long text", watched, repeated("kind: A\r\nx: |\r\n", " "+strings.Repeat("x", 70)+"\r\n", 15*mib, ""), 208, true},
	{"kustomize build", func(file string) error {
		dir := filepath.Dir(file)
		return errors.Join(os.WriteFile(dir+"/kustomization.yaml", []byte("{namespace: a, resources: [input]}"), 0o600),
			watched(dir))
	}, func() (text string) {
		for i := range 8 {
			text += repeated(fmt.Sprintf("---\nkind: A\napiVersion: v1\nmetadata: {name: a%d}\nx: [", i), "{a},", 29_500,
				"a]\n")()
		}
		return text
	}, 208, true},
}

const childEnv = "CHANCERY_TEST_FILE"

// Each file is read in a new process, because the kernel keeps only the highest use of memory.
func TestPeakMemory(t *testing.T) {
	for _, c := range worst {
		t.Run(c.name, func(t *testing.T) {
			if file := os.Getenv(childEnv); file != "" {
				if err := c.read(file); err != nil && !strings.Contains(err.Error(), "unknown field") {
					t.Fatal(err)
				}
				status, err := os.ReadFile("/proc/self/status")
				must(t, err)
				fmt.Printf("%s", status)
				return
			}
			if raceDetector() || (c.full && !process.Full()) {
				t.Skip("needs CHANCERY_FULL=1, without the race detector")
			}
			file := filepath.Join(t.TempDir(), "input")
			must(t, os.WriteFile(file, []byte(c.text()), 0o600))
			child := exec.Command(os.Args[0], "-test.run", "^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
			child.Env = append(os.Environ(), childEnv+"="+file)
			out, err := child.CombinedOutput()
			found := regexp.MustCompile(`(?s)VmHWM:\s*(\d+) kB.*RssFile:\s*(\d+) kB`).FindSubmatch(out)
			if err != nil || found == nil {
				t.Fatalf("%v: %s", err, out)
			}
			resident, _ := strconv.Atoi(string(found[1]))
			program, _ := strconv.Atoi(string(found[2])) // depends on the build flags and the page cache
			peak := (resident - program) >> 10
			if t.Logf("peak: %d MiB, and %d MiB of the test's binary", peak, program>>10); peak >= c.limit {
				t.Errorf("the limit is %d MiB", c.limit)
			}
		})
	}
}
