package keys

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
)

const (
	checkEvery      = time.Minute
	checkAgainEvery = 5 * time.Second // while a key fails
	// checkTimeout limits a check's signature. A slow key is healthy; an unresponsive one is not.
	checkTimeout = 30 * time.Second
)

// Watched is a key that is checked periodically.
type Watched struct {
	Name string // for metrics and logs, such as "issuer 4f2a..."
	Open func(context.Context) (crypto.Signer, error)
}

// HealthConfig says what Health watches.
type HealthConfig struct {
	Keys    func() []Watched // returns the current keys
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Health signs with each key at startup and once a minute, in the background, to detect a broken key before a workload
// needs it. Keys are checked independently, so a slow one delays no other.
type Health struct {
	config  HealthConfig
	healthy *prometheus.GaugeVec
	seconds *prometheus.GaugeVec
	wake    chan struct{} // cap 1: a check has ended

	mu   sync.Mutex // guards keys and what is in it
	keys map[string]*verdict
}

// verdict is the state of one key's checks. Health.mu guards it.
type verdict struct {
	running time.Time // when the check that is under way began; zero if none is
	checked time.Time // when the last check ended; zero before
	took    time.Duration
	err     error  // of the last check
	logged  string // the error that was logged last
}

// NewHealth registers the metrics.
func NewHealth(c HealthConfig) *Health {
	h := &Health{
		config: c, keys: map[string]*verdict{}, wake: make(chan struct{}, 1),
		healthy: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "chancery_ca_key_healthy", Help: "1 if the key made a valid signature at its last check, else 0.",
		}, []string{"key"}),
		seconds: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "chancery_ca_key_sign_seconds", Help: "Duration of the signature in the key's last health check.",
		}, []string{"key"}),
	}
	c.Metrics.MustRegister(h.healthy, h.seconds)
	return h
}

// Err returns why a key does not sign, or nil if it does or was not checked yet.
func (h *Health) Err(name string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if v := h.keys[name]; v != nil && v.err != nil {
		return fmt.Errorf("key of %s: %w", name, v.err)
	}
	return nil
}

// Verdict is a snapshot of a key's health.
type Verdict struct {
	Name    string
	Checked time.Time     // when the last check ended; zero before the first
	Took    time.Duration // of its signature
	Waiting time.Time     // when the check that is under way began; zero if none is
	Err     error         // why the key does not sign
}

// Verdicts returns what is known of each key, by name.
func (h *Health) Verdicts() []Verdict {
	h.mu.Lock()
	defer h.mu.Unlock()
	var out []Verdict
	current := h.config.Keys()
	for _, name := range slices.Sorted(maps.Keys(h.keys)) {
		if !slices.ContainsFunc(current, func(k Watched) bool { return k.Name == name }) {
			continue // deleted since the last round
		}
		v := h.keys[name]
		out = append(out, Verdict{name, v.checked, v.took, v.running, v.err})
	}
	return out
}

// Run checks the keys until ctx is canceled. It does not wait for a signature that hangs.
func (h *Health) Run(ctx context.Context) error {
	var due time.Time
	return task.Loop{Wake: h.wake}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if !time.Now().Before(due) { // otherwise a verdict may only have changed how long to wait
			h.round(ctx)
		}
		wait := h.wait()
		due = time.Now().Add(wait)
		return wait, nil
	})
}

// wait returns the time until the next round, which is short while a key fails or a check is running.
func (h *Health) wait() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.keys {
		if v.err != nil || !v.running.IsZero() {
			return checkAgainEvery
		}
	}
	return checkEvery
}

// round starts a check of each idle key, fails checks that have timed out, and forgets keys that are gone.
func (h *Health) round(ctx context.Context) {
	current := map[string]bool{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, k := range h.config.Keys() {
		current[k.Name] = true
		v := h.keys[k.Name]
		if v == nil {
			v = &verdict{}
			h.keys[k.Name] = v
		}
		if v.running.IsZero() {
			v.running = time.Now()
			go h.check(ctx, k, v)
		} else if time.Since(v.running) >= checkTimeout {
			h.judge(k.Name, v, fmt.Errorf("signing timed out after %s", checkTimeout))
		}
	}
	for name := range h.keys {
		if !current[name] {
			delete(h.keys, name)
			h.healthy.DeleteLabelValues(name)
			h.seconds.DeleteLabelValues(name)
		}
	}
}

// check opens a key, signs with it, and records the result in v. It runs in its own goroutine.
func (h *Health) check(ctx context.Context, k Watched, v *verdict) {
	began := time.Now()
	key, err := k.Open(ctx)
	if err == nil {
		began = time.Now() // opening may take long by design, as decrypting a file does
		err = Check(key)
	}
	took := time.Since(began)
	if ctx.Err() != nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	defer notify.Wake(h.wake)
	v.running = time.Time{}
	if errors.Is(err, ErrThrottled) { // that says nothing about the key, and every replica would fail at once
		return
	}
	v.checked = time.Now()
	v.took = took
	if h.keys[k.Name] == v { // else the key went away meanwhile
		h.seconds.WithLabelValues(k.Name).Set(took.Seconds())
		h.judge(k.Name, v, err)
	}
}

// judge records a result and logs it if it changed. Caller holds mu.
func (h *Health) judge(name string, v *verdict, err error) {
	v.err = err
	if err == nil {
		h.healthy.WithLabelValues(name).Set(1)
		if v.logged != "" {
			h.config.Logger.Info("key health check recovered", "key", name)
		}
		v.logged = ""
		return
	}
	h.healthy.WithLabelValues(name).Set(0)
	if v.logged != err.Error() {
		v.logged = err.Error()
		h.config.Logger.Error("key health check failed: cannot sign", "key", name, "reason", v.logged)
	}
}
