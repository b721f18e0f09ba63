package meshagent

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

const (
	maxLabelsFile = 256 << 10
	maxLabels     = 64
	maxKey        = 253 + 1 + 63 // of a label: PREFIX/NAME
	maxValue      = 63
	maxName       = 253 // of a Kubernetes object
	// labelsPollInterval is how often the labels file is read.
	labelsPollInterval = 2 * time.Second
)

// WorkloadOf returns the workload of an identity, without labels. It needs a path of the form /ns/NAMESPACE/sa/ACCOUNT.
// host becomes the workload's name, unless it is too long or has unusual characters.
func WorkloadOf(id trust.ID, host string) (policy.Workload, error) {
	namespace, account, ok := id.Workload()
	if !ok {
		return policy.Workload{}, fmt.Errorf(
			"policies apply to workloads in a namespace; the path of %s must be /ns/NAMESPACE/sa/ACCOUNT", id)
	}
	w := policy.Workload{Namespace: namespace, ServiceAccount: account}
	invalid := func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '/' }
	if host != "" && len(host) <= maxName && strings.IndexFunc(host, invalid) < 0 {
		w.Name = host
	}
	return w, nil
}

// CheckLabels validates labels against the limits of the Sync protocol.
func CheckLabels(labels map[string]string) error {
	if n := len(labels); n > maxLabels {
		return fmt.Errorf("%d labels; at most %d can be sent to a server", n, maxLabels)
	}
	for key, value := range labels {
		if !utf8.ValidString(key + value) {
			return fmt.Errorf("label %.80q with value %.80q is not valid UTF-8", key, value)
		}
		if key == "" || len(key) > maxKey || len(value) > maxValue {
			return fmt.Errorf("label %.80q has a key of %d bytes and a value of %d; expected 1 to %d and at most %d",
				key, len(key), len(value), maxKey, maxValue)
		}
	}
	return nil
}

// ParseLabels reads labels as the downward API writes them: lines KEY="VALUE".
func ParseLabels(data []byte) (map[string]string, error) {
	content, err := infile.Text(data)
	if err != nil {
		return nil, err
	}
	labels := map[string]string{}
	n := 0
	for line := range strings.Lines(content) {
		n++
		if line = strings.TrimRight(line, "\r\n"); line == "" {
			continue
		}
		key, quoted, ok := strings.Cut(line, "=")
		value, err := strconv.Unquote(quoted)
		if !ok || err != nil || !strings.HasPrefix(quoted, `"`) {
			return nil, fmt.Errorf("line %d is %.100q; expected KEY=\"VALUE\", as the downward API writes metadata.labels",
				n, line)
		}
		if _, twice := labels[key]; twice {
			return nil, fmt.Errorf("line %d: label %.100q occurs twice", n, key)
		}
		labels[key] = value
	}
	return labels, CheckLabels(labels)
}

// ReadLabels reads a file of labels.
func ReadLabels(file string) (map[string]string, error) {
	data, err := infile.Read(file, maxLabelsFile)
	if err != nil {
		return nil, err
	}
	labels, err := ParseLabels(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return labels, nil
}

// pollLabels returns the poller of a labels file, which calls onChange with new labels. While the file is unreadable,
// the last labels stay in effect: treating it as empty would let the workload escape the policies that select it.
func pollLabels(
	file string, labels map[string]string, logger *slog.Logger, onChange func(map[string]string),
) *task.Poller[map[string]string] {
	p := &task.Poller[map[string]string]{
		Every: labelsPollInterval, Equal: maps.Equal[map[string]string, map[string]string], Confirm: true,
		Read: func() (map[string]string, error) { return ReadLabels(file) },
		Apply: func(next map[string]string) error {
			logger.Info("workload labels changed", "labels", len(next))
			onChange(next)
			return nil
		},
		Failure: task.Failure{
			Logger: logger, Severe: true, EachReason: true,
			Message: "cannot read the workload's labels; policies use the labels last read",
		},
	}
	p.Set(labels)
	return p
}

// GatewayOf validates a workload's gateway.
func GatewayOf(g policy.Gateway) (*policy.Gateway, error) {
	if g.Name == "" {
		return nil, errors.New("name is missing; set it to the name of the Gateway object")
	}
	for i, s := range g.Services {
		if s.Kind == "" || s.Name == "" {
			return nil, fmt.Errorf("services[%d] needs kind and name, such as {kind: Service, name: web}", i)
		}
	}
	if len(g.Services) > 0 && !g.Waypoint {
		return nil, errors.New("services applies only to waypoints; set waypoint, or remove services")
	}
	return &g, nil
}
