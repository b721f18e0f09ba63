package authority

import "time"

// lifetimes are those of new authorities.
type lifetimes struct{ root, issuer time.Duration }

// SetLifetimes replaces Config.RootTTL and Config.IssuerTTL. Existing authorities keep their lifetimes.
func (a *Manager) SetLifetimes(root, issuer time.Duration) {
	a.changedTTLs.Store(&lifetimes{root, issuer})
}

func (a *Manager) lifetimes() lifetimes {
	if changed := a.changedTTLs.Load(); changed != nil {
		return *changed
	}
	return lifetimes{a.config.RootTTL, a.config.IssuerTTL}
}
