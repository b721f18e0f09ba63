package state

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func TestImportReadsStandardInput(t *testing.T) {
	s, exported := made(t)
	plain := must(os.ReadFile(exported))
	packed := must(backup.Compress(plain))
	wide := must(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(plain))
	version := stateVersion(t, s.Storage.Store().Read)
	for name, c := range map[string]struct {
		in   io.Reader
		want string
	}{
		"plain":     {bytes.NewReader(plain), ""},
		"gzip":      {bytes.NewReader(packed), ""},
		"BOM, CRLF": {strings.NewReader("\ufeff" + strings.ReplaceAll(string(plain), "\n", "\r\n")), ""},
		"UTF-16":    {bytes.NewReader(wide), ""},
		"empty":     {strings.NewReader(""), "it is empty"},
		"truncated": {bytes.NewReader(packed[:len(packed)-4]), "it is damaged"},
		"base64":    {strings.NewReader(base64.StdEncoding.EncodeToString(packed)), "base64 -d"},
		"endless":   {rand.Reader, "the limit for an export"},
	} {
		ask := sure
		ask.stdin = c.in
		err := restore(t.Context(), s, "-", ask, io.Discard)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v; want %q", name, err, c.want)
		}
		now := stateVersion(t, s.Storage.Store().Read)
		if (now > version) != (c.want == "") {
			t.Errorf("%s: the version was %d and is %d", name, version, now)
		}
		version = now
	}
}

func stateVersion(t *testing.T, read func(context.Context) ([]byte, uint64, error)) uint64 {
	t.Helper()
	_, version, err := read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return version
}

func TestReadInputFromPipes(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	go func() {
		w.WriteString("export")
		w.Close()
	}()
	if data, err := readInput(t.Context(), fmt.Sprint("/dev/fd/", r.Fd()), nil); string(data) != "export" {
		t.Errorf("a process substitution: %q, %v", data, err)
	}
	silent, _ := io.Pipe()
	defer silent.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := readInput(ctx, "/dev/stdin", silent); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted read: %v", err)
	}
}

func TestImportDoesWhatItsDryRunAnnounced(t *testing.T) {
	old, exported := made(t)
	dir := t.TempDir()
	s := load(t, dir, strings.NewReplacer("store/", "new/store/", "audit.jsonl", "logs/audit.jsonl").Replace(config))
	if err := os.WriteFile(s.State.SealingKey, must(os.ReadFile(old.State.SealingKey)), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(dry bool) (report importReport, err error) {
		var out bytes.Buffer
		ask := sure
		ask.dryRun = dry
		ask.format = "json"
		if err = restore(t.Context(), s, exported, ask, &out); err == nil {
			err = json.Unmarshal(out.Bytes(), &report)
		}
		return report, err
	}
	if err := restore(t.Context(), s, exported, options{dryRun: true, confirm: "other"}, io.Discard); err == nil {
		t.Error("the dry run accepts a wrong confirmation")
	}

	roots := filepath.Join(dir, "roots.pem")
	if err := os.Mkdir(roots, 0o700); err != nil {
		t.Fatal(err)
	}
	plan := must(run(true))
	if _, err := run(false); err == nil || !slices.Equal(plan.Blockers, []string{err.Error()}) {
		t.Errorf("the dry run announced %q, and the import returned %v", plan.Blockers, err)
	}
	os.Remove(roots)

	plan = must(run(true))
	want := []string{filepath.Join(dir, "logs"), filepath.Join(dir, "new/store")}
	if !slices.Equal(plan.Creates, want) || len(plan.Blockers) > 0 {
		t.Errorf("the dry run announced %+v", plan)
	}
	if _, err := os.Stat(want[0]); err == nil {
		t.Error("a dry run or a refused import created a directory")
	}
	done := must(run(false))
	if !slices.Equal(done.Creates, want) || stateVersion(t, s.Storage.Store().Read) != plan.Version {
		t.Errorf("the dry run announced %+v, and the import reported %+v", plan, done)
	}
}
