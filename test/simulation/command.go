package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// The exit codes of commands.
const (
	exitOK         = 0
	exitFailed     = 1
	exitIncomplete = 2
)

// reply is what a command returned.
type reply struct {
	code     int
	out, err string
}

// stored reports whether the command says that it has made its change.
func (r reply) stored() bool { return r.code == exitOK || r.code == exitIncomplete }

func (r reply) text() string { return r.out + r.err }

// decode reads the output of -o json.
func (r reply) decode(into any) bool { return json.Unmarshal([]byte(r.out), into) == nil }

type simKey struct{}

// The address all://CA reaches every replica of a CA, as kube:// does in a cluster.
func init() {
	client.Register("all", func(ctx context.Context, address string) (targets []client.Target, _ error) {
		s := ctx.Value(simKey{}).(*sim)
		for _, r := range s.inTurn(s.site(strings.TrimPrefix(address, "all://"))) {
			targets = append(targets, targetOf(r))
		}
		return targets, nil
	})
}

func targetOf(r *world.Replica) client.Target {
	return client.Target{Name: r.Name, Dial: func(ctx context.Context) (*client.Conn, error) {
		if r.Link.Get() != world.Working {
			return nil, errors.New("no route to host")
		}
		if err := client.Probe(ctx, r.AdminSocket()); err != nil {
			return nil, err
		}
		conn, err := client.Dial(ctx, r.AdminSocket())
		if err == nil {
			conn.Name = r.Name
		}
		return conn, err
	}}
}

// inTurn returns a site's replicas, starting with another one in each step.
func (s *sim) inTurn(c *site) []*world.Replica {
	first := s.turn % len(c.Replicas)
	return slices.Concat(c.Replicas[first:], c.Replicas[:first])
}

// exec runs a command on a host, without a line in the trace.
func (s *sim) exec(h *world.Host, args ...string) (r reply) {
	var out, err strings.Builder
	s.await(func() {
		h.Do(func() {
			ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), simKey{}, s), 5*time.Minute)
			defer cancel()
			r.code = s.main(ctx, args, strings.NewReader(""), &out, &err)
		})
	})
	r.out = out.String()
	r.err = err.String()
	for n := range min(len(args), 3) {
		addOnce(&s.result.Commands, strings.Join(args[:n+1], " "))
	}
	return r
}

// runOn runs a command on a host.
func (s *sim) runOn(h *world.Host, args ...string) reply {
	s.say("  $ chancery %s", text.Clip(strings.Join(args, " "), 200))
	r := s.exec(h, args...)
	if r.code != exitOK {
		s.say("    exit %d: %s", r.code, text.Clip(strings.Join(strings.Fields(r.err), " "), 400))
	}
	return r
}

// addressed returns where a command for a site runs, and its arguments: on the host of a single server, and otherwise
// with an address that reaches all replicas.
func (s *sim) addressed(c *site, args []string) (*world.Host, []string) {
	if len(c.Replicas) == 1 {
		return c.Replicas[0].Host, append(slices.Clip(args), "-c", c.Replicas[0].ConfigFile())
	}
	return s.admin, append(slices.Clip(args), "--admin", "all://"+c.Name)
}

// run runs a command for a site.
func (s *sim) run(c *site, args ...string) reply {
	h, args := s.addressed(c, args)
	return s.runOn(h, args...)
}

// local runs a command with a replica's config, on its host.
func (s *sim) local(r *world.Replica, args ...string) reply {
	return s.runOn(r.Host, append(slices.Clip(args), "-c", r.WriteConfig())...)
}

// query runs a command that only reads, and decodes its JSON. It reports whether there was an answer.
func (s *sim) query(c *site, into any, args ...string) bool {
	h, args := s.addressed(c, append(slices.Clip(args), "-o", "json"))
	r := s.exec(h, args...)
	s.outdated = strings.Contains(r.err, "may be outdated")
	return r.code != exitFailed && r.decode(into)
}

// queryCurrent is like query, but takes no answer that may be outdated. The command must say so after noticeLag.
func (s *sim) queryCurrent(c *site, into any, args ...string) bool {
	if len(c.Replicas) > 1 && time.Since(c.lastOutage) < noticeLag {
		return false
	}
	h, args := s.addressed(c, append(slices.Clip(args), "-o", "json"))
	r := s.exec(h, args...)
	return r.code != exitFailed && !strings.Contains(r.err, "may be outdated") && r.decode(into)
}

// answersCurrent only looks: it reports whether a command that reads gives an answer that counts as current.
func (s *sim) answersCurrent(c *site, command []string) bool {
	return s.queryCurrent(c, new(json.RawMessage), command...)
}

// must ends the test unless a command of the set-up has succeeded.
func (s *sim) must(r reply) reply {
	if r.code != exitOK {
		s.T.Fatalf("the set-up failed:\n%s", s.trace.String())
	}
	return r
}

// effect reads whether a change is in place, by a command that only reads. known is false without an answer.
type effect func() (holds, known bool)

// listed returns an effect: the JSON of a command has a text, or lacks it.
func (s *sim) listed(c *site, want bool, part string, args ...string) effect {
	return func() (bool, bool) {
		var all json.RawMessage
		known := s.query(c, &all, args...)
		return strings.Contains(string(all), part) == want, known
	}
}

// admitsChange matches the errors that say that something was changed, or may have been.
var admitsChange = regexp.MustCompile(`is stored|may have been|outcome is unknown|root \w+ is already removed`)

// change runs a command that changes a CA, and applies the third check: if it succeeds, it has taken effect, and if it
// fails, it has not, or it says so.
func (s *sim) change(c *site, done effect, args ...string) reply {
	before, knownBefore := done()
	knownBefore = knownBefore && !s.outdated // that answer may lack an earlier change
	r := s.run(c, args...)
	s.sleep(time.Millisecond) // so that other replicas read the store
	after, known := done()
	command := strings.Join(args[:min(2, len(args))], " ")
	switch {
	case !known:
	case r.stored() && !after:
		s.fail("effect: none", "`%s` at %s exited with %d, but had no effect: %s", command, c.Name, r.code, r.text())
	case !r.stored() && after && knownBefore && !before && !admitsChange.MatchString(r.err):
		s.fail("effect: unreported", "`%s` at %s failed, but took effect: %s", command, c.Name, r.err)
	}
	if !r.stored() && after && known && !before {
		r.code = exitIncomplete // the operator looks, and sees the change
	}
	return r
}
