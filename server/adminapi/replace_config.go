package adminapi

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// ReplaceConfig asks for one root rotation or migration.
type ReplaceConfig struct {
	// Root is the root to replace: its ID, as `chancery authority show` prints it, or `sha256:` and its fingerprint.
	// Required. Nothing starts while another root is active.
	Root string `json:"root"`
	// With is the new root, as for `--new-root`: `generate`, `sha256:` and the fingerprint of a root that `issuer` or
	// `parent` offers, or a certificate file. Required.
	With string `json:"with"`
	// Reason is `now` to replace certificates at once, or `compromised`, which also taints the root for good.
	Reason string `json:"reason,omitempty"`
	// Deadline is how long a rotation for a compromised key waits for lagging consumers: 1s to 168h. Default:
	// 10 minutes for consumers that are disconnected or have exited, and no limit for the others.
	Deadline string `json:"deadline,omitempty"`
	// TrustDomain makes the rotation a migration to this trust domain (docs/operate/migration.md). It excludes
	// `reason`.
	TrustDomain string `json:"trustDomain,omitempty"`
	// Share is the percentage of identities that move to the new root. It can only grow. Default 100, or 0 with
	// `namespaces`.
	Share *int `json:"share,omitempty"`
	// Namespaces lists the namespaces that move, whatever the share.
	Namespaces []string `json:"namespaces,omitempty"`
	// Force starts the rotation even if it will break something, as `--force` does: for example, if `crl.pem` would
	// lack the new root's CRL.
	Force bool `json:"force,omitempty"`
	// Paused holds the rotation in its phase until this key is removed.
	Paused bool `json:"paused,omitempty"`
	// Rollback aborts the rotation, or rolls it back if the new root already signs.
	Rollback bool `json:"rollback,omitempty"`
}

// Paths returns the field that names a file, if any.
func (c *ReplaceConfig) Paths() []*string {
	if !planner.IsRootFile(c.With) {
		return nil
	}
	return []*string{&c.With}
}

// Parse validates the group without reading a file. A nil group gives nil.
func (c *ReplaceConfig) Parse() (*controller.Replacement, error) {
	p := &controller.Replacement{
		With: c.With, Reason: document.Reason(cmp.Or(c.Reason, string(document.ReasonRequested))), Paused: c.Paused,
		Rollback: c.Rollback, Force: c.Force,
	}
	if err := c.parse(p); err != nil {
		return nil, fmt.Errorf("rotation.replace.%w", err)
	}
	return p, nil
}

// parse returns errors that begin with a field's name.
func (c *ReplaceConfig) parse(p *controller.Replacement) (err error) {
	p.Root = strings.ToLower(c.Root)
	if _, notID := hex.DecodeString(p.Root); notID != nil || p.Root == "" {
		p.Root, err = pki.ParseFingerprint(c.Root)
		if err != nil {
			return fmt.Errorf("root: %.80q is neither a root's ID, which `chancery authority show` prints, nor "+
				"sha256:HEX", c.Root)
		}
	}
	if c.With == "" {
		return errors.New("with is missing; set generate, sha256:HEX or a certificate file")
	}
	if !planner.IsRootFile(c.With) {
		with, err := planner.ParseNewRoot(c.With)
		if err != nil {
			return fmt.Errorf("with: %w", err)
		}
		p.With = with.Name
	}
	if c.Reason != "" && !p.Reason.Urgent() {
		return fmt.Errorf("reason: %.40q is unknown; use now or %s, or omit it", c.Reason, Compromised)
	}
	p.Deadline, err = config.Duration("deadline", c.Deadline)
	if err != nil {
		return err
	}
	if c.Deadline != "" {
		if err := phases.CheckDeadline(p.Reason, p.Deadline); err != nil {
			return fmt.Errorf("deadline: %w", err)
		}
	}
	return c.parseTarget(p)
}

// parseTarget sets Migrate for a migration, or Partial for a root rotation that moves only some identities.
func (c *ReplaceConfig) parseTarget(p *controller.Replacement) error {
	first := firstPortion(c.Share, c.Namespaces)
	switch {
	case first.Share < 0 || first.Share > phases.All:
		return fmt.Errorf("share: %d is not between 0 and %d", first.Share, phases.All)
	case c.TrustDomain != "" && c.Reason == Compromised:
		return errors.New("reason: a migration can only have `now`; replace a compromised key in a separate rotation")
	case c.TrustDomain == "" && first.Share == phases.All:
		return nil // an ordinary rotation of all identities
	case c.Reason == Compromised:
		return errors.New("share: a rotation for a compromised key moves all identities at once")
	case c.TrustDomain == "":
		p.Partial = &first
		return nil
	}
	to, err := trust.ParseDomain(c.TrustDomain)
	if err != nil {
		return fmt.Errorf("trustDomain: %w", err)
	}
	p.Migrate = &phases.Target{Domain: to, Share: first.Share, Namespaces: first.Namespaces}
	return nil
}
