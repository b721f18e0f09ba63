package svidfiles

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// follower is a running writer, and the result of its last job.
type follower struct {
	*Writer
	program counter
	jobs    chan func() error
	content Content
	err     error
}

func follow(t *testing.T, dir string, formats ...string) *follower {
	f := &follower{jobs: make(chan func() error)}
	f.Writer = newWriter(t, dir, &f.program, formats...)
	go f.Run(t.Context(), f.jobs)
	return f
}

// update gives the writer a new SVID.
func (f *follower) update(t *testing.T) {
	c := newContent(t)
	f.content = c
	f.jobs <- func() error {
		f.err = f.Write(c)
		if f.err == nil {
			f.err = f.Reload(t.Context())
		}
		return f.err
	}
	pass(time.Second)
}

// current reports whether the directory has the writer's SVID and key.
func (f *follower) current() bool {
	chain, _ := os.ReadFile(f.dir.join(chainFile))
	key, _ := os.ReadFile(f.dir.join(keyFile))
	return bytes.Equal(chain, trust.EncodeCertificates(f.content.Chain...)) &&
		bytes.Equal(key, pkitest.Must(trust.EncodeKey(f.content.Key)))
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

func TestOverwrittenFilesAreRepaired(t *testing.T) {
	for script, repairs := range map[string]int{
		"cp -a --remove-destination backup/. tls":              1, // as Velero restores
		"cp -a --remove-destination tokens/. tls":              1,
		"cat backup/svid.pem >tls/svid.pem":                    1,
		"cp -p backup/svid_key.pem tls":                        1,
		"cp --remove-destination backup/svid.pem tls":          1,
		"ln -sf ../backup/svid_key.pem tls":                    1,
		"rm -r tls/* tls/..data; cp -rL backup/. tls":          1,
		"mv tls old; mv backup tls":                            1,
		"mkdir tls/.velero; touch tls/.velero/uid tls/own":     0,
		"touch tls/svid.pem":                                   0,
		"chmod 400 tls/svid_key.pem; cat tls/*.pem >/dev/null": 0,
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			must(t, newWriter(t, dir+"/tokens", nil).WriteJWT("token", nil))
			f := follow(t, dir+"/tls", FormatPEM)
			f.update(t)
			shell(t, dir, "cp -a tls backup")
			f.update(t)
			pass(2 * sweepAfter)
			before := f.program.calls
			shell(t, dir, script)
			pass(checkEvery)
			pass(time.Second)
			if !f.current() {
				t.Errorf("%s: the files are not restored: %v", script, f.err)
			}
			pass(2 * calmAfter)
			if reloads := f.program.calls - before; reloads != repairs || f.err != nil {
				t.Errorf("%s: %d reloads, %v", script, reloads, f.err)
			}
		})
	}
}

func TestOccasionalOverwritesAreAlwaysRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := follow(t, t.TempDir(), FormatPEM)
		f.update(t)
		for i := range 3 * maxRepairs {
			must(t, os.WriteFile(f.dir.join(chainFile), nil, 0o600))
			if pass(2 * calmAfter); !f.current() {
				t.Fatalf("overwrite %d stays: %v", i, f.err)
			}
		}
	})
}

// Two hosts that share a network file system may not see each other's lock.
func TestTwoWritersStopFighting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		a := follow(t, dir, FormatPEM, FormatCombined)
		pass(time.Second / 2)
		must(t, a.dir.held.file.Close()) // releases the lock
		b := follow(t, dir, FormatPEM)
		a.dir.held.file = pkitest.Must(os.Open(dir))
		b.update(t)
		for range 3 {
			if a.update(t); a.program.calls == 0 || a.err != nil {
				t.Fatalf("an update was not written: %v", a.err)
			}
			pass(calmAfter)
			reloads := a.program.calls + b.program.calls
			pass(2 * calmAfter)
			if a.program.calls+b.program.calls != reloads || !errors.Is(cmp.Or(a.err, b.err), errContested) {
				t.Errorf("%d reloads became %d and %d: %v, %v", reloads, a.program.calls, b.program.calls, a.err, b.err)
			}
		}
	})
}

func TestAReloadCommandMayEditTheFiles(t *testing.T) {
	dir := t.TempDir()
	appendCRL := Command{
		Args: []string{"sh", "-c", `echo more >>"$0"`, filepath.Join(dir, crlFile)}, Timeout: time.Hour, Output: io.Discard,
	}
	w := newWriter(t, dir, appendCRL, FormatPEM)
	must(t, w.Write(newContent(t)))
	must(t, w.Reload(t.Context()))
	if w.dir.condition() != intact {
		t.Error("the writer would undo the edit, and run the command again")
	}
}
