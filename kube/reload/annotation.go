// Package reload has what the servers, the agents and the commands know about the annotation chancery.dev/reload. With
// it, a pod asks for a signal after each update of its volume, or for a restart when it needs one.
package reload

import (
	"errors"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Annotation is the key of the annotation, on a pod or a namespace.
const Annotation = "chancery.dev/reload"

// The values besides signals. None lets a pod opt out of what its namespace asks for.
const (
	Restart = "restart"
	None    = "none"
)

// maxValue is longer than any valid value.
const maxValue = 100

// Signals are the signals that a pod can ask for, by their names without SIG.
var Signals = []string{"HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "WINCH"}

// ValueOf returns the annotation's value, or "". It is cut short if it is too long to be valid.
func ValueOf(annotations map[string]string) string {
	return strings.Clone(text.Clip(strings.TrimSpace(annotations[Annotation]), maxValue))
}

// Request is a parsed value. The zero value asks for nothing.
type Request struct {
	Restart   bool
	Signal    string // one of Signals
	Container string // that gets the signal; optional
}

// Parse parses a pod's value: restart, none, SIGNAL or SIGNAL:CONTAINER. A signal may be combined with restart, as in
// HUP,restart, for a program that reloads only its certificate on the signal.
func Parse(value string) (Request, error) {
	switch strings.ToLower(value) {
	case "", None:
		return Request{}, nil
	case Restart:
		return Request{Restart: true}, nil
	}
	parts := collect.Map(strings.Split(value, ","), strings.TrimSpace)
	others := slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return strings.EqualFold(part, Restart) })
	signal, container, named := strings.Cut(strings.Join(others, ","), ":")
	r := Request{len(others) < len(parts), strings.TrimPrefix(strings.ToUpper(signal), "SIG"), strings.TrimSpace(container)}
	if !slices.Contains(Signals, r.Signal) || (named && len(validation.IsDNS1123Label(r.Container)) > 0) {
		return Request{}, errors.New("use restart, none, or a signal with an optional container, such as HUP, " +
			"USR2:haproxy or HUP,restart; the signals are " + strings.Join(Signals, ", "))
	}
	return r, nil
}

// ParseOfNamespace parses a namespace's value, and reports whether it asks for restarts. A namespace cannot ask for
// signals, because their meaning depends on the program.
func ParseOfNamespace(value string) (restart bool, _ error) {
	r, err := Parse(value)
	if err != nil || r.Signal != "" {
		return false, errors.New("a namespace can ask only for restarts; use restart or none")
	}
	return r.Restart, nil
}
