//go:build awskms || gcpkms || azurekms

package kms

import (
	"crypto/rand"
	"fmt"

	"github.com/chancery-project/chancery/ca/keys"
)

// managedBy marks keys as ours, in labels and names.
const managedBy = "chancery"

// newName returns an unused key name.
func newName() string {
	var b [16]byte
	rand.Read(b[:])
	return fmt.Sprintf("%s-%x", managedBy, b)
}

// elsewhere returns the error for a reference to another store.
func elsewhere(form string) error {
	return fmt.Errorf("%w: expected a reference of the form %s", keys.ErrNotFound, form)
}
