package durable

import (
	"errors"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/sys"
)

func TestAHangingDiskCostsOneWaitAndGetsTheLastChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		held, err := Lock(dir+"/lock", 0)
		if err != nil {
			t.Fatal(err)
		}
		defer Unlock(held)
		thawed := make(chan struct{})
		defer Inject(dir, func(_ Step, do func(int) error) error { <-thawed; return do(-1) })()
		start := time.Now()
		for _, text := range []string{"a1", "b1", "a2", "a3"} {
			if err := replace(dir+"/"+text[:1], []byte(text)); !Faulty(err) || time.Since(start) != hangTimeout {
				t.Errorf("%s after %s: %v", text, time.Since(start), err)
			}
		}
		if _, err := Lock(dir+"/lock", 0); !errors.Is(err, sys.ErrLocked) {
			t.Errorf("a second lock: %v", err)
		}
		close(thawed)
		synctest.Wait()
		if data, _ := os.ReadFile(dir + "/a"); string(data) != "a3" || (Prefixes{dir}).Retry() != nil {
			t.Errorf("the file has %q, or a failure remains", data)
		}
	})
}

func TestAFailedChangeIsReportedUntilARetrySucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		free := Inject(dir, func(Step, func(int) error) error { return syscall.ENOSPC })
		replace(dir+"/a", []byte("a"))
		free()
		if (Prefixes{"", dir + "/b"}).Retry() != nil || !Faulty(Prefixes{dir}.Retry()) {
			t.Error("the failure is not reported for exactly its file")
		}
		synctest.Wait()
		if data, _ := os.ReadFile(dir + "/a"); string(data) != "a" || (Prefixes{dir}).Retry() != nil {
			t.Errorf("the file has %q, or a failure remains", data)
		}
		if _, err := Lock(dir+"/missing/lock", 0); err == nil || Faulty(err) {
			t.Errorf("a wrong path: %v", err)
		}
	})
}

func TestCloseWaitsForARetryAndEndsTheRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		files := Prefixes{t.TempDir()}
		tries := 0
		Bounded(files[0]+"/a", func() error {
			time.Sleep(time.Second)
			tries++
			return syscall.ENOSPC
		})
		files.Retry()
		files.Close()
		if err := files.Retry(); tries != 2 || err != nil {
			t.Errorf("%d tries have ended, and the failure is %v", tries, err)
		}
	})
}

func replace(path string, data []byte) error {
	return Bounded(path, func() error { return Replace(path, data, 0o600) })
}
