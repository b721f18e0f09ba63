package restarts

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	defaultConcurrent, maxConcurrent = 10, 1000
	// defaultTimeout is also how long a Deployment's rollout may take by default.
	defaultTimeout, minTimeout = 10 * time.Minute, 2 * settleTime
)

// Config is the group restarts of the server's config.
type Config struct {
	// Cluster is the entry of `clusters` whose pods may be restarted. Default: the one with `inCluster`, or else the
	// only one with API server access.
	Cluster string `json:"cluster,omitempty"`
	// Namespaces limits the evictions to these namespaces. Default: all.
	Namespaces []string `json:"namespaces,omitempty"`
	// MaxConcurrent is how many pods may be restarting in the whole cluster, up to 1000. Default 10.
	MaxConcurrent int `json:"maxConcurrent,omitempty"`
	// Timeout is how long the replacement of an evicted pod may take to become ready. After that, a planned rotation
	// pauses. At least 20s. Default 10m.
	Timeout string `json:"timeout,omitempty"`
}

// Settings is a validated Config. The zero value allows no evictions.
type Settings struct {
	Enabled bool

	namespaces []string
	concurrent int
	timeout    time.Duration
}

// Parse validates the group, apart from its cluster. c may be nil.
func Parse(c *Config) (Settings, error) {
	if c == nil {
		return Settings{}, nil
	}
	timeout, err := config.Duration("restarts.timeout", c.Timeout)
	s := Settings{true, c.Namespaces, cmp.Or(c.MaxConcurrent, defaultConcurrent), cmp.Or(timeout, defaultTimeout)}
	invalid := slices.IndexFunc(c.Namespaces, func(name string) bool { return len(validation.IsDNS1123Label(name)) > 0 })
	switch {
	case err != nil:
	case s.timeout < minTimeout:
		err = fmt.Errorf("restarts.timeout: %s must be at least %s", text.FlagValue(s.timeout), text.FlagValue(minTimeout))
	case s.concurrent < 1 || s.concurrent > maxConcurrent:
		err = fmt.Errorf("restarts.maxConcurrent: %d must be between 1 and %d", s.concurrent, maxConcurrent)
	case invalid >= 0:
		err = fmt.Errorf("restarts.namespaces: %.80q is not the name of a namespace", c.Namespaces[invalid])
	}
	return s, err
}

// Refusal returns why the servers may not evict pods in a namespace, or "".
func (s Settings) Refusal(namespace string) string {
	switch {
	case !s.Enabled:
		return "the servers may not evict pods; an admin allows that with restarts.enabled in the chart, or with the " +
			"config key restarts"
	case len(s.namespaces) > 0 && !slices.Contains(s.namespaces, namespace):
		return "the servers may not evict pods in this namespace; an admin can add it to restarts.namespaces"
	}
	return ""
}
