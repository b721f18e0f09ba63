package adminapi

import (
	"cmp"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

// RotationConfig tunes root and issuer rotation.
type RotationConfig struct {
	// RootMaxAge is the age at which the root is rotated automatically: at least four times the sum of `profile.maxTTL`
	// and `readers`, at most half of `lifetimes.root`. It applies only to a generated root. Default: never.
	RootMaxAge string `json:"rootMaxAge,omitempty"`
	// Readers is how long a rotation waits for readers that cannot acknowledge a new root or CRL. If programs may poll
	// their files, it waits as long again before it removes the old root. At most 168h; never less than five times
	// `bundleEndpoint.refreshHint`. Default: a third of `profile.defaultTTL` for such programs, except with `--now` or
	// after a compromise; otherwise 0s.
	Readers string `json:"readers,omitempty"`
	// ReissueRate is the most SVIDs per second that this server replaces after a compromise or with `--now`. Below it,
	// the server goes as fast as it can sign. Default: no limit, or 600 if the key is in a KMS or HSM.
	ReissueRate int `json:"reissueRate,omitempty"`
	// UndoFor is how long `chancery rotate rollback` works after a planned rotation or migration. A rotation's old
	// keys stay sealed that long. At most 168h; `0s` deletes them at once. Default 24h.
	UndoFor string `json:"undoFor,omitempty"`
	// CrossSign decides on the certificate that the old root signs for a generated new one. With true, SVIDs carry it,
	// which helps programs that keep the old root, but breaks java-spiffe. With false, there is none. Unset, it is
	// only stored, for `chancery rotate cross-certificate resume`
	// (docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root).
	CrossSign *bool `json:"crossSign,omitempty"`
	// AwaitDelivered makes a planned root rotation wait for the unconfirmed consumers, which neither
	// acknowledge new roots nor have a probe (docs/operate/rotation.md#probes). Default false.
	AwaitDelivered bool `json:"awaitDelivered,omitempty"`
	// Replace starts one root rotation or migration, for servers that are managed only through their config
	// (docs/operate/rotation.md#from-the-config). It starts once, and may stay in the config afterwards.
	Replace *ReplaceConfig `json:"replace,omitempty"`
}

// AtLeast returns the config with Readers raised to at least readers. An invalid value is left for ParseRotation to
// report.
func (c RotationConfig) AtLeast(readers time.Duration) RotationConfig {
	if have, err := config.Duration("", c.Readers); err == nil && have < readers {
		c.Readers = readers.String()
	}
	return c
}

// RotationTimes is a validated RotationConfig.
type RotationTimes struct{ RootMaxAge, Readers, UndoFor time.Duration }

// defaultUndo and maxUndo are for RotationConfig.UndoFor.
const defaultUndo, maxUndo = "24h", 7 * 24 * time.Hour

// maxReaders limits the fixed wait in every rotation.
const maxReaders = 7 * 24 * time.Hour

// ParseRotation validates the group `rotation`. leaf and root are the longest workload lifetime and the root's
// lifetime.
func ParseRotation(c RotationConfig, leaf, root time.Duration) (t RotationTimes, err error) {
	t.RootMaxAge, err = config.Duration("rotation.rootMaxAge", c.RootMaxAge)
	if err != nil {
		return t, err
	}
	t.Readers, err = config.Duration("rotation.readers", c.Readers)
	if err != nil {
		return t, err
	}
	t.UndoFor, err = config.Duration("rotation.undoFor", cmp.Or(c.UndoFor, defaultUndo))
	if err != nil {
		return t, err
	}
	if t.UndoFor > maxUndo {
		return t, fmt.Errorf("rotation.undoFor: %s is above %s; the old root's key could be stolen for that long",
			text.FlagValue(t.UndoFor), text.FlagValue(maxUndo))
	}
	if c.ReissueRate < 0 {
		return t, fmt.Errorf("rotation.reissueRate: %d is negative", c.ReissueRate)
	}
	if t.Readers > maxReaders {
		return t, fmt.Errorf("rotation.readers: %s is above %s; every root rotation waits that long",
			text.FlagValue(t.Readers), text.FlagValue(maxReaders))
	}
	switch least := 4 * (leaf + t.Readers); {
	case t.RootMaxAge == 0: // the root is not rotated automatically
	case t.RootMaxAge < least:
		return t, fmt.Errorf(
			"rotation.rootMaxAge: %s is below %s; it must be at least four times the sum of profile.maxTTL and "+
				"rotation.readers, to allow for the length of a rotation",
			text.FlagValue(t.RootMaxAge), text.FlagValue(least))
	case t.RootMaxAge > root/2:
		return t, fmt.Errorf(
			"rotation.rootMaxAge: %s is above %s; it must be at most half of lifetimes.root, to leave time for a "+
				"delayed rotation", text.FlagValue(t.RootMaxAge), text.FlagValue(root/2))
	}
	return t, nil
}
