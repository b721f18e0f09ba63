// Package foreign forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package foreign

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Deprecated: MaxDomains is not supported API.
const MaxDomains = document.MaxDomains

// Deprecated: MaxBundle is not supported API.
const MaxBundle = document.MaxFederatedBundle

// Deprecated: MaxBytes is not supported API.
const MaxBytes = document.MaxFederatedBytes

// Deprecated: Domain is not supported API.
type Domain = document.FederatedDomain

// Deprecated: Domains is not supported API.
type Domains = document.FederatedDomains

// Deprecated: Read is not supported API.
func Read(all Domains, td trust.Domain) (*spiffebundle.Bundle, error) {
	return document.ReadFederatedBundle(all, td)
}

// Deprecated: ErrOlder is not supported API.
var ErrOlder = document.ErrOlderBundle

// Deprecated: Verdict is not supported API.
type Verdict = document.FederationVerdict

// Deprecated: Judge is not supported API.
func Judge(all Domains, b *spiffebundle.Bundle) (Verdict, error) {
	return document.CheckFederated(all, b)
}

// Deprecated: Take is not supported API.
func Take(
	all Domains, b *spiffebundle.Bundle, actor string, older bool, now time.Time,
) (next Domains, changed bool, err error) {
	return document.StoreFederated(all, b, actor, older, now)
}

// Deprecated: Forget is not supported API.
func Forget(all Domains, td trust.Domain) (next Domains, was bool) {
	return document.ForgetFederated(all, td)
}
