package trust

// WithForeign is WithFederated.
//
// Deprecated: use WithFederated.
func (a Aliases) WithForeign(foreign ...Domain) (Aliases, error) { return a.WithFederated(foreign...) }

// WithKin is WithMigrationBundles.
//
// Deprecated: use WithMigrationBundles.
func (b *Bundle) WithKin(kin ...*Bundle) (*Bundle, error) { return b.WithMigrationBundles(kin...) }

// Kin is MigrationBundles.
//
// Deprecated: use MigrationBundles.
func (b *Bundle) Kin() []*Bundle { return b.MigrationBundles() }
