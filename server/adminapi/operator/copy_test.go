package operator

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/issuelogtest"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func replay(parts ...*adminv1.LogFilePart) func() (*adminv1.LogFilePart, error) {
	return func() (part *adminv1.LogFilePart, err error) {
		if len(parts) == 0 {
			return nil, io.EOF
		}
		part = parts[0]
		parts = parts[1:]
		return part, nil
	}
}

func TestACopyVerifiesLikeTheLog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "log")
	key, err := issuelog.Create(dir, "cluster.local/chancery/log/16909060")
	must(t, err)
	open := func() *issuelog.Log {
		l, err := issuelog.Open(issuelog.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		return l
	}
	// compare returns the report, and the names that were sent.
	compare := func(stage string) (*verify.Report, []string) {
		var parts []*adminv1.LogFilePart
		var names []string
		must(t, copier{dir, key, func(p *adminv1.LogFilePart) error {
			parts = append(parts, p)
			names = append(names, p.Name)
			if strings.Contains(string(p.Data), "PRIVATE") {
				t.Errorf("%s: %s has the private key", stage, p.Name)
			}
			return nil
		}}.copy())
		copied := t.TempDir()
		must(t, ReceiveLog(copied, replay(parts...)))
		want, err := verify.Log(t.Context(), verify.Config{Dir: dir})
		must(t, err)
		got, err := verify.Log(t.Context(), verify.Config{Dir: copied, PublicKey: key})
		must(t, err)
		for i := range got.Findings {
			got.Findings[i].File = strings.Replace(got.Findings[i].File, copied, dir, 1)
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the copy gives %+v, and the log %+v", stage, got, want)
		}
		return got, names
	}
	compare("empty")

	l := open()
	must(t, l.Write(issuelogtest.Pairs(0, 400)))
	if r, _ := compare("journal"); r.Pending != 800 {
		t.Errorf("%d entries are pending, want 800", r.Pending)
	}
	must(t, l.Close())
	l = open()
	defer l.Close()
	if r, _ := compare("tiles"); r.Size != 800 || len(r.Findings) > 0 {
		t.Errorf("%+v", r)
	}

	must(t, l.Maintain(t.Context(), issuelog.Retention{}, time.Now()))
	if _, names := compare("compressed"); !slices.Contains(names, "tile/entries/001.zst") {
		t.Errorf("sent %q", names)
	}

	bundle := filepath.Join(dir, "tile/entries/001.zst")
	must(t, os.Rename(bundle, bundle+".away"))
	if r, _ := compare("damaged"); len(r.Findings) == 0 {
		t.Error("a missing bundle was not found")
	}
	must(t, os.Rename(bundle+".away", bundle))

	must(t, l.Maintain(t.Context(), issuelog.Retention{Entries: time.Hour}, time.Now().AddDate(20, 0, 0)))
	if r, _ := compare("pruned"); r.Pruned == 0 || len(r.Findings) > 0 {
		t.Errorf("%+v", r)
	}
}

func TestReceiveLogAcceptsOnlyFilesOfALog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "copy")
	for _, name := range []string{"", "../checkpoint", "/checkpoint", "tile/../../x", "log.key", "checkpoint\n"} {
		err := ReceiveLog(dir, replay(&adminv1.LogFilePart{Name: name, Data: []byte("x")}))
		if err == nil || !strings.Contains(err.Error(), "not a file of an issuance log") {
			t.Errorf("%q: %v", name, err)
		}
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("something was written: %v", err)
	}
	must(t, ReceiveLog(dir, replay(&adminv1.LogFilePart{Name: "tile/0/x001/002", Data: []byte("a")},
		&adminv1.LogFilePart{Name: "tile/0/x001/002", Data: []byte("b")})))
	if data, _ := os.ReadFile(filepath.Join(dir, "tile/0/x001/002")); string(data) != "ab" {
		t.Errorf("the parts were joined to %q", data)
	}
}
