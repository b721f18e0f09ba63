package process

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/wait"
)

// Timeout is the limit of every wait whose deadline is not the subject of its test. Eventually, WaitFor, Await,
// WaitLog and WaitHTTP raise a shorter limit to it. Within and Poll do not.
const Timeout = wait.Limit

// PollEvery is the shortest pause between two checks of a condition.
const PollEvery = 20 * time.Millisecond

const longestPause = 250 * time.Millisecond

// WaitFor waits until the condition holds (returns nil) and fails the test at the limit, or at once when the process
// ends.
func (p *Process) WaitFor(t testing.TB, limit time.Duration, what string, cond func() error) {
	t.Helper()
	if err := p.Await(limit, what, cond); err != nil {
		t.Fatal(err)
	}
}

// Await is WaitFor without a test.
func (p *Process) Await(limit time.Duration, what string, cond func() error) error {
	err := poll(max(limit, Timeout), backOff, func() (bool, error) {
		if exited, err := p.Exited(); exited {
			return true, fmt.Errorf("it has ended (%v):\n%s", err, p.LogTail(20))
		}
		return false, cond()
	})
	if err != nil {
		return fmt.Errorf("waiting until %s %s: %w", p.Name, what, err)
	}
	return nil
}

// WaitLog waits until the process has printed the text.
func (p *Process) WaitLog(t testing.TB, limit time.Duration, text string) {
	t.Helper()
	p.WaitFor(t, limit, fmt.Sprintf("prints %q", text), func() error {
		if strings.Contains(p.Log(), text) {
			return nil
		}
		return errors.New("not printed")
	})
}

// WaitHTTP waits until a GET of the address answers 200.
func (p *Process) WaitHTTP(t testing.TB, limit time.Duration, url string) {
	t.Helper()
	p.WaitFor(t, limit, "answers 200 at "+url, func() error {
		_, err := HTTPGet(http.DefaultClient, url)
		return err
	})
}

// Eventually waits until the condition holds (returns nil), and fails the test at the limit with what it said last.
func Eventually(t testing.TB, limit time.Duration, what string, cond func() error) {
	t.Helper()
	Within(t, max(limit, Timeout), what, cond)
}

// Within is Eventually with an exact limit. It is for a deadline that the product promises, or after which the
// condition could hold for another reason, and for simulated time.
func Within(t testing.TB, limit time.Duration, what string, cond func() error) {
	t.Helper()
	if err := poll(limit, backOff, func() (bool, error) { return false, cond() }); err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// Poll calls cond until it returns nil or says that it is of no use to go on. Its limit is exact, and it does not back
// off, so it can measure a delay or see a brief state.
func Poll(limit time.Duration, cond func() (stop bool, err error)) error {
	return poll(limit, func(_, _ time.Duration) time.Duration { return PollEvery }, cond)
}

// backOff returns a pause that grows with the time waited and that of the last check, which often starts a program.
func backOff(waited, check time.Duration) time.Duration {
	if !testing.Testing() {
		return PollEvery // the programs in test/bench time their waits
	}
	return min(max(PollEvery, waited/10+check), longestPause)
}

func poll(limit time.Duration, pause func(waited, check time.Duration) time.Duration, cond func() (bool, error)) error {
	began := time.Now()
	for {
		checked := time.Now()
		stop, err := cond()
		if err == nil || stop {
			return err
		}
		waited := time.Since(began)
		if waited >= limit {
			return fmt.Errorf("not within %v: %w", limit, err)
		}
		time.Sleep(min(pause(waited, time.Since(checked)), limit-waited))
	}
}
