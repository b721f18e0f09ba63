package lifecycle

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/internal/mishaps"
	"github.com/chancery-project/chancery/test/process"
)

const (
	// findingLag is how long a finding may outlast its cause.
	findingLag = 30 * time.Second
	// statusLag is how long the status may be out of date otherwise. An agent needs 40 s to notice a dead server.
	statusLag = time.Minute
)

// workloadCount matches the line that may follow the verdict.
const workloadCount = `( \d+ workloads? holds? a current SVID[^.]*\.)?`

var finding = regexp.MustCompile(`(?m)^(warning|critical) `)

// checkStatus waits until `chancery status` names the problem or, without one, is clean but for a full disk.
func (s *site) checkStatus(problem string) {
	s.Helper()
	want := s.cleanStatus()
	if problem != "" {
		want = regexp.MustCompile(problem)
	}
	diskIsFull := !s.diskFullSince.IsZero()
	started := time.Now()
	process.Within(s, statusLag, "the status is true", func() error {
		screen, failure := s.server().Try("chancery status")
		hasFinding := finding.MatchString(screen)
		onlyDisk := diskIsFull && mishaps.ReportsOnlyDisk(screen, s.diskHost().Name)
		unexpected := hasFinding && problem == "" && !onlyDisk
		if unexpected && time.Since(started) > findingLag {
			s.Fatalf("the status has an unexpected finding:\n%s", screen)
		}
		if hasFinding != (failure != nil) {
			return fmt.Errorf("the exit code does not fit (%v):\n%s", failure, screen)
		}
		if unexpected {
			return fmt.Errorf("it has an unexpected finding:\n%s", screen)
		}
		if !want.MatchString(strings.Join(strings.Fields(screen), " ")) {
			return fmt.Errorf("want %q, got:\n%s", want, screen)
		}
		return nil
	})
}

// cleanStatus matches a status that counts each server and agent. It has no finding or doubt, except about a full
// disk or a server that has just started.
func (s *site) cleanStatus() *regexp.Regexp {
	verdict := `No problems found\.`
	if !process.Full() || s.upgrading { // only the long form has 30 s to spare after each restart
		verdict += `|No findings so far[^.]*\.( unknown replica \w+ started only \d+ s ago)+`
	}
	if !s.diskFullSince.IsZero() {
		verdict = mishaps.DiskFinding + " .*"
	}
	servers := "server ready"
	if len(s.servers) > 1 {
		servers = fmt.Sprintf("replicas %d of %[1]d answered, %[1]d ready", len(s.servers))
	}
	return regexp.MustCompile(fmt.Sprintf(`(%s)%s %s.* trust domain %s .* agents %d connected, %[5]d with the latest`,
		verdict, workloadCount, servers, s.domain, len(s.machines)))
}
