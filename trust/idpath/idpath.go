// Package idpath says which namespaces and service accounts the path of a SPIFFE ID stands for.
//
// As in Istio, a policy finds /ns/NAMESPACE/ anywhere in a path, and /sa/ACCOUNT anywhere after that. So
// /shop/ns/pay/sa/api passes as the account pay/api. Code that lets someone choose a part of a path must check Owners.
package idpath

import (
	"iter"
	"strings"
)

// Owner is a namespace or, with Account, one of its service accounts.
type Owner struct{ Namespace, Account string }

// Path returns the owner's usual path, such as /ns/pay or /ns/pay/sa/api.
func (o Owner) Path() string {
	if o.Account == "" {
		return "/ns/" + o.Namespace
	}
	return "/ns/" + o.Namespace + "/sa/" + o.Account
}

// String names the owner in a sentence.
func (o Owner) String() string {
	if o.Account == "" {
		return "the namespace " + o.Namespace
	}
	return "the service account " + o.Namespace + "/" + o.Account
}

// Owners yields each namespace that a path stands for, followed by its accounts.
func Owners(path string) iter.Seq[Owner] {
	return func(yield func(Owner) bool) {
		seen := map[string]bool{}
		for namespace, rest := range Namespaces(path) {
			if seen[namespace] {
				continue
			}
			seen[namespace] = true
			if !yield(Owner{Namespace: namespace}) {
				return
			}
			for account := range segmentsAfter("/sa/", rest) {
				if !yield(Owner{namespace, account}) {
					return
				}
			}
		}
	}
}

// Namespaces yields each namespace that a path stands for, with the rest of the path.
func Namespaces(path string) iter.Seq2[string, string] {
	return func(yield func(namespace, rest string) bool) {
		for namespace, rest := range segmentsAfter("/ns/", path) {
			if rest == "" || !yield(namespace, rest) { // the last segment is no namespace
				return
			}
		}
	}
}

// HasAccount reports whether Owners yields an account. It takes linear time, so it suits a peer's ID.
func HasAccount(path, namespace, account string) bool {
	for found, rest := range Namespaces(path) {
		if found != namespace {
			continue
		}
		for name := range segmentsAfter("/sa/", rest) {
			if name == account {
				return true
			}
		}
		break // a later mention of the namespace has no other accounts
	}
	return false
}

// segmentsAfter yields each segment that follows a marker, with the rest of the path.
func segmentsAfter(marker, path string) iter.Seq2[string, string] {
	return func(yield func(segment, rest string) bool) {
		for {
			_, after, _ := strings.Cut(path, marker)
			segment, _, _ := strings.Cut(after, "/")
			if segment == "" || !yield(segment, after[len(segment):]) {
				return
			}
			path = path[len(path)-len(after)-1:] // keep the slash: in /ns/ns/x/ the second "ns" is a marker too
		}
	}
}

// Under reports whether a path is the prefix or lies below it.
func Under(prefix, path string) bool {
	rest, ok := strings.CutPrefix(path, prefix)
	return ok && (rest == "" || rest[0] == '/')
}

// Ambiguous returns the last owner that a path stands for although it does not begin with that owner's path. For
// /shop/ns/pay/sa/api, that is the account pay/api.
func Ambiguous(path string) (hidden Owner, found bool) {
	for o := range Owners(path) {
		if !Under(o.Path(), path) {
			hidden = o
		}
	}
	return hidden, hidden != Owner{}
}
