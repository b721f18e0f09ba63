package simulation

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// Script is a world and the steps that an operator takes in it.
type Script struct {
	Layout Layout
	Steps  []Step
}

// Step is the name of an operation, followed by its arguments.
type Step []string

// String returns the step's line in a script.
func (s Step) String() string { return strings.Join(s, " ") }

// Layout describes a world. Its first CA is called main.
type Layout struct {
	Replicas       int           // of main, on a shared store; 0 for one server on SQLite
	Source         string        // of main's first root
	Keys           string        // a key of keyChoices, for all CAs; empty for the default types
	TTL            time.Duration // of all SVIDs
	Clusters       int           // that follow main: east, and then west with two replicas
	IssuerLifetime time.Duration // of the clusters' issuers
	Sibling        bool          // another CA under main's root
	Undeclared     bool          // main's config has no `siblings`, unless there is a sibling
	Peer           bool          // a federated CA
	Programs       bool          // each machine has a TLS listener with a probe
	Writers        bool          // the machines' workloads acknowledge what they get
	Pollers        bool          // they write files instead, which a program polls
	Secrets        bool          // each CA under main's roots has a cert-manager with three Certificates
	Restarts       bool          // each of them has a cluster with pods that ask for restarts
}

func (l *Layout) flags() *flag.FlagSet {
	f := flag.NewFlagSet("world", flag.ContinueOnError)
	f.SetOutput(io.Discard)
	f.IntVar(&l.Replicas, "replicas", 0, "")
	f.StringVar(&l.Source, "source", "sealed", "")
	f.StringVar(&l.Keys, "keys", "", "")
	f.DurationVar(&l.TTL, "ttl", 4*time.Minute, "")
	f.IntVar(&l.Clusters, "clusters", 0, "")
	f.DurationVar(&l.IssuerLifetime, "issuer-lifetime", 24*time.Hour, "")
	f.BoolVar(&l.Sibling, "sibling", false, "")
	f.BoolVar(&l.Undeclared, "undeclared", false, "")
	f.BoolVar(&l.Peer, "peer", false, "")
	f.BoolVar(&l.Programs, "programs", false, "")
	f.BoolVar(&l.Writers, "writers", false, "")
	f.BoolVar(&l.Pollers, "pollers", false, "")
	f.BoolVar(&l.Secrets, "secrets", false, "")
	f.BoolVar(&l.Restarts, "restarts", false, "")
	return f
}

// String returns the first line of a script, without the defaults.
func (l Layout) String() string {
	var shown Layout
	flags := shown.flags()
	line := "world"
	shown = l
	flags.VisitAll(func(f *flag.Flag) {
		if value := f.Value.String(); value != f.DefValue {
			line += fmt.Sprintf(" --%s=%s", f.Name, value)
		}
	})
	return line
}

func (l Layout) check() error {
	switch {
	case !slices.Contains(world.SourceKinds, l.Source):
		return fmt.Errorf("--source must be one of %q", world.SourceKinds)
	case l.Keys != "" && keyChoices[l.Keys] == keyChoice{}:
		return fmt.Errorf("--keys must be one of %q", slices.Sorted(maps.Keys(keyChoices)))
	case l.Clusters > len(clusterNames):
		return fmt.Errorf("--clusters must be at most %d", len(clusterNames))
	case l.Sibling && l.Source != "files":
		return errors.New("--sibling needs --source=files")
	}
	return nil
}

// String returns the text that ParseScript reads.
func (s Script) String() string {
	lines := []string{s.Layout.String()}
	for _, step := range s.Steps {
		lines = append(lines, step.String())
	}
	return strings.Join(lines, "\n") + "\n"
}

// ParseScript reads a script: a line that describes the world, and then one step on each line. A # starts a comment.
func ParseScript(text string) (s Script, err error) {
	var lines []Step
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		if words := strings.Fields(line); len(words) > 0 {
			lines = append(lines, words)
		}
	}
	if len(lines) == 0 || lines[0][0] != "world" {
		return s, errors.New("a script must start with a line `world`")
	}
	if err := s.Layout.flags().Parse(lines[0][1:]); err != nil {
		return s, fmt.Errorf("%s: %w", lines[0], err)
	}
	s.Steps = lines[1:]
	for _, step := range s.Steps {
		op := operationNamed(step[0])
		if op == nil {
			return s, fmt.Errorf("%s: no such operation", step)
		}
		if need := strings.Count(op.usage, "<"); len(step)-1 < need {
			return s, fmt.Errorf("%s: want `%s %s`", step, op.name, op.usage)
		}
	}
	return s, s.Layout.check()
}
