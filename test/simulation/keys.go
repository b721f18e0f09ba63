package simulation

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// This file has the operations on the bundle key and the recovery key. theft.go has the recovery.

// bundleKeys is the output of `bundle-key show -o json`.
type bundleKeys struct{ Pin, NextPin, RecoveryKey string }

func (s *sim) bundleKeysOf(c *site) (k bundleKeys, known bool) {
	known = s.query(c, &k, "bundle-key", "show")
	for _, pin := range []string{k.Pin, k.NextPin} {
		if pin != "" {
			addOnce(&c.pins, pin)
		}
	}
	return k, known
}

// rotateBundleKey takes the command's flags, or "abort".
func (s *sim) rotateBundleKey(c *site, args []string) bool {
	before, known := s.bundleKeysOf(c)
	if !known {
		return false
	}
	if slices.Contains(args, "abort") {
		return s.change(c, func() (bool, bool) {
			now, known := s.bundleKeysOf(c)
			return now.NextPin == "" && now.Pin == before.Pin, known
		}, "bundle-key", "abort").stored()
	}
	c.keysChanged = true
	c.OldKeys = c.keyStore // the config must keep the store that holds the key
	return s.change(c, func() (bool, bool) {
		now, known := s.bundleKeysOf(c)
		return now.NextPin != "" || now.Pin != before.Pin, known
	}, append([]string{"bundle-key", "rotate"}, args...)...).stored()
}

// nameRecoveryKey creates a site's recovery key, or replaces it.
func (s *sim) nameRecoveryKey(c *site, _ []string) bool {
	before, known := s.bundleKeysOf(c)
	if !known {
		return false
	}
	file := s.admin.Path(s.newName("recovery") + ".key")
	args := []string{"recovery-key", "create", file}
	if before.RecoveryKey != "" {
		args = append(args, "--replace", c.recoveryKey)
	}
	r := s.change(c, func() (bool, bool) {
		now, known := s.bundleKeysOf(c)
		return now.RecoveryKey != before.RecoveryKey, known
	}, args...)
	if r.stored() {
		c.recoveryKey = file
		c.recoveryKeyNamed = time.Now()
		c.keysChanged = true
	}
	return r.stored()
}

// keySteps chooses the steps for keys, which a third of the seeds take between the chooser's. Like extras, it has a
// random stream of its own.
type keySteps struct {
	*rand.Rand
	active bool
}

func newKeySteps(seed uint64) keySteps {
	r := rand.New(rand.NewPCG(seed, 4))
	return keySteps{r, r.IntN(3) == 0}
}

func (x keySteps) next(s *sim) []Step {
	if !x.active || x.IntN(5) > 0 {
		return nil
	}
	at := pick(x.Rand, append(s.family(), s.site("main"))...).Name
	victim := pick(x.Rand, s.workloads...)
	theft := "steal-server " + at + " " + victim.Agent.Name
	rotation := "rotate-bundle-key " + at
	line := pick(x.Rand, rotation, rotation, rotation+" abort", "recovery-key "+at, "recovery-key "+at,
		theft, theft, theft+" evict")
	return []Step{strings.Fields(line)}
}
