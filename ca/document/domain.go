package document

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// CheckDomain returns an error, with the remedy, if the CA does not have and never had the configured trust domain.
// Call it before writing anything that is bound to that name.
func (d *Document) CheckDomain(configured trust.Domain) error {
	if _, ok := d.LineageKey(configured); ok || len(d.Domains) == 0 {
		return nil
	}
	var have []string
	for _, key := range slices.Sorted(maps.Keys(d.Domains)) {
		if s := d.Domains[key]; s != nil {
			have = append(have, s.names(key)[0])
		}
	}
	return fmt.Errorf("the existing CA is for trust domain %s, not %s: set trustDomain back to %[1]s. To move the CA "+
		"to the new name after that, start the server and run `chancery trust migrate plan --to %[2]s` "+
		"(docs/operate/migration.md)",
		strings.Join(have, " or "), configured)
}
