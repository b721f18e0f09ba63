package authority

import (
	"github.com/chancery-project/chancery/ca/document"
)

// Aliases of types in package document, for users of a Manager.
type (
	// Document is the authority document.
	Document = document.Document
	// Authority is a root or an issuer in it.
	Authority = document.Authority
	// LogState names one replica's log in it.
	LogState = document.LogState
	// Key is an authority's key as it is added to the document.
	Key = document.Key
	// Revocation is a stored revocation.
	Revocation = document.Revocation
	// Predicate selects the certificates to revoke.
	Predicate = document.Predicate
)

// Kinds and states of authorities.
const (
	KindRoot   = document.KindRoot
	KindIssuer = document.KindIssuer

	StatePrepared = document.StatePrepared
	StateActive   = document.StateActive
	StateRetiring = document.StateRetiring
)

// NewLogID returns a random log ID.
func NewLogID() uint32 { return document.NewLogID() }

// DecodeDocument reads and authenticates a document; see document.Decode.
var DecodeDocument = document.Decode
