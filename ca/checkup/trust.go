package checkup

// judgeTaint reports an authority with a compromised key, until its certificate expires.
func (s *State) judgeTaint(c *Certificate) []Finding {
	if c.Tainted == nil || s.Time.After(c.NotAfter) {
		return nil
	}
	effect := "and its leaves are accepted as long as its root is trusted"
	switch {
	case c.Kind == KindRoot && c.InUse:
		effect = "and is still trusted, and the active issuer is under it"
	case c.Kind == KindRoot:
		effect = "and is still trusted"
	case c.InUse:
		effect = "and still signs"
	}
	return []Finding{Found("authority.tainted", Critical, c.Name(), "has been tainted since %s, %s%s",
		stamp(*c.Tainted), effect, s.Rotation.exposure(s.Time))}
}

// judgeBundleKey reports a missing or unusable bundle key.
func (s *State) judgeBundleKey() []Finding {
	switch d := s.Document; {
	case d == nil:
		return nil
	case d.BundleKeyError != "":
		return []Finding{Found("bundle-key.unusable", Critical, "bundle key "+d.BundleKey, "cannot be used: %s",
			d.BundleKeyError)}
	case d.BundleKey == "" && s.Running && !s.Starting():
		return []Finding{Found("bundle-key.missing", Warning, "trust domain "+s.TrustDomain, "has no bundle key")}
	}
	return nil
}
