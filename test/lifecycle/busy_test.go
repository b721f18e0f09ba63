package lifecycle

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// productionLifetime is that of the production guide. No wait for an expiry can then end within the test.
const productionLifetime = 12 * time.Hour

func (s *site) lengthenLifetime() {
	s.onServers("sed -i 's/^profile:.*/profile: {defaultTTL: 12h}/' " + serverConfig +
		"; systemctl restart chancery-server")
	s.setJudgesLifetime(productionLifetime) // so that they renew at once
	for _, p := range s.judges {
		process.Eventually(s, process.Timeout, p.name+" has the longer lifetime", func() error {
			expiry, err := s.servedUntil(p)
			if err == nil && time.Until(expiry) < productionLifetime-time.Hour {
				err = fmt.Errorf("its SVID expires at %v", expiry)
			}
			return err
		})
	}
}

// rotateBusyRoot rotates while an admin is away, jobs come and go, and a program hangs. Only the jobs are skipped.
func (s *site) rotateBusyRoot() {
	const (
		files  = "/run/laggard"
		atOnce = time.Minute
	)
	h := s.machines[0]
	h.Run("useradd laggard")
	s.server().Run("chancery registration create --id /laggard --selector user:laggard --machine " + h.Name)
	s.logIn("alice")
	h.Await("runuser -u laggard -- chancery svid fetch", "/laggard")
	h.Run("systemd-run --unit laggard --uid laggard -p Type=notify -p RuntimeDirectory=laggard " +
		"chancery svid watch --write " + files + " -- true")
	awaitJobs, stopJobs := s.streamJobs()
	defer stopJobs()
	awaitJobs(2)

	s.expectNewRoot(func() {
		h.Run("systemctl kill -s STOP laggard")
		s.enter(s.server(), "chancery rotate plan --root --now; chancery rotate start --root --now")
		s.server().Await("chancery rotate status", "rotate skip --exited")
		s.enter(s.server(), "chancery rotate skip --exited --because 'the jobs save no key'")

		s.awaitOnlyWait(files)
		awaitJobs(3)
		s.awaitOnlyWait(files)
		h.Run("systemctl kill -s CONT laggard")
		s.enter(s.server(), fmt.Sprint("timeout ", atOnce.Seconds(),
			" chancery rotate status -w || { chancery rotate status; false; }"))
	})
	awaitJobs(2)
	s.laptop.Expect(as("alice")+"whoami", "/admin/alice")
}

// awaitOnlyWait waits until one consumer alone keeps a rotation in the phase distribute.
func (s *site) awaitOnlyWait(who string) {
	s.Helper()
	process.Eventually(s, process.Timeout, "the rotation waits only for "+who, func() error {
		screen := s.server().Run("chancery rotate status -o json 2>/dev/null")
		var status struct {
			Rotation struct {
				Phase string
				Waits []struct{ Phase, Who, Why string }
			}
		}
		s.check(json.Unmarshal([]byte(screen), &status))
		if status.Rotation.Phase != "distribute" {
			s.Fatalf("the rotation did not wait for %s:\n%s", who, screen)
		}
		var waits []string
		for _, w := range status.Rotation.Waits {
			if w.Phase == status.Rotation.Phase {
				waits = append(waits, w.Who+": "+w.Why)
			}
		}
		if len(waits) != 1 || !strings.Contains(waits[0], who) {
			return fmt.Errorf("it waits for %q", waits)
		}
		return nil
	})
}

// streamJobs starts a job every second. Their registration does not declare that they keep their keys in memory.
func (s *site) streamJobs() (await func(more int64), stop func()) {
	h := s.machines[0]
	h.Run("useradd batch")
	s.server().Run("chancery registration create --id /job --selector user:batch --machine " + h.Name)
	job := s.replace(jobThatCalls(s.judges...), "-u job", "-u batch")
	h.Await(job, "")

	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	var finished atomic.Int64
	running.Go(func() {
		for ticks := time.Tick(time.Second); ctx.Err() == nil; <-ticks {
			if _, err := h.Try(job); err != nil {
				s.Errorf("a job failed: %v", err)
			}
			finished.Add(1)
		}
	})
	await = func(more int64) {
		want := finished.Load() + more
		process.Eventually(s, process.Timeout, "more jobs have run", func() error {
			if got := finished.Load(); got < want {
				return fmt.Errorf("%d of %d", got, want)
			}
			return nil
		})
	}
	return await, func() {
		cancel()
		running.Wait()
	}
}
