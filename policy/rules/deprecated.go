// Package rules forwards to policy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package rules

import (
	corepolicy "github.com/chancery-project/chancery/policy"
)

// Deprecated: Layer is not supported API.
type Layer = corepolicy.RuleLayer

// Deprecated: Rule is not supported API.
type Rule = corepolicy.Rule

// Deprecated: Clause is not supported API.
type Clause = corepolicy.Clause

// Deprecated: Field is not supported API.
type Field = corepolicy.Field

// Deprecated: FieldPrincipal is not supported API.
const FieldPrincipal = corepolicy.FieldPrincipal

// Deprecated: FieldNamespace is not supported API.
const FieldNamespace = corepolicy.FieldNamespace

// Deprecated: FieldServiceAccount is not supported API.
const FieldServiceAccount = corepolicy.FieldServiceAccount

// Deprecated: FieldTrustDomain is not supported API.
const FieldTrustDomain = corepolicy.FieldTrustDomain

// Deprecated: FieldSourceIP is not supported API.
const FieldSourceIP = corepolicy.FieldSourceIP

// Deprecated: FieldRemoteIP is not supported API.
const FieldRemoteIP = corepolicy.FieldRemoteIP

// Deprecated: FieldDestinationIP is not supported API.
const FieldDestinationIP = corepolicy.FieldDestinationIP

// Deprecated: FieldPort is not supported API.
const FieldPort = corepolicy.FieldPort

// Deprecated: FieldSNI is not supported API.
const FieldSNI = corepolicy.FieldSNI

// Deprecated: FieldMetadata is not supported API.
const FieldMetadata = corepolicy.FieldMetadata

// Deprecated: FieldHost is not supported API.
const FieldHost = corepolicy.FieldHost

// Deprecated: FieldMethod is not supported API.
const FieldMethod = corepolicy.FieldMethod

// Deprecated: FieldPath is not supported API.
const FieldPath = corepolicy.FieldPath

// Deprecated: FieldHeader is not supported API.
const FieldHeader = corepolicy.FieldHeader

// Deprecated: FieldRequestPrincipal is not supported API.
const FieldRequestPrincipal = corepolicy.FieldRequestPrincipal

// Deprecated: FieldAudience is not supported API.
const FieldAudience = corepolicy.FieldAudience

// Deprecated: FieldPresenter is not supported API.
const FieldPresenter = corepolicy.FieldPresenter

// Deprecated: FieldClaim is not supported API.
const FieldClaim = corepolicy.FieldClaim

// Deprecated: Match is not supported API.
type Match = corepolicy.Match

// Deprecated: Exact is not supported API.
const Exact = corepolicy.Exact

// Deprecated: Prefix is not supported API.
const Prefix = corepolicy.Prefix

// Deprecated: Suffix is not supported API.
const Suffix = corepolicy.Suffix

// Deprecated: Present is not supported API.
const Present = corepolicy.Present

// Deprecated: Template is not supported API.
const Template = corepolicy.Template

// Deprecated: Network is not supported API.
const Network = corepolicy.Network

// Deprecated: Port is not supported API.
const Port = corepolicy.Port

// Deprecated: Value is not supported API.
type Value = corepolicy.Value

// Deprecated: Capability is not supported API.
type Capability = corepolicy.Capability

// Deprecated: HTTP is not supported API.
const HTTP = corepolicy.HTTP

// Deprecated: TCP is not supported API.
const TCP = corepolicy.TCP

// Deprecated: Ztunnel is not supported API.
const Ztunnel = corepolicy.Ztunnel

// Deprecated: Query is not supported API.
type Query = corepolicy.Query

// Deprecated: Peer is not supported API.
type Peer = corepolicy.Peer

// Deprecated: Request is not supported API.
type Request = corepolicy.Request

// Deprecated: External is not supported API.
type External = corepolicy.External

// Deprecated: NotAsked is not supported API.
const NotAsked = corepolicy.NotAsked

// Deprecated: ExternalAllows is not supported API.
const ExternalAllows = corepolicy.ExternalAllows

// Deprecated: ExternalDenies is not supported API.
const ExternalDenies = corepolicy.ExternalDenies

// Deprecated: StringValue is not supported API.
func StringValue(s string) Value {
	return corepolicy.StringValue(s)
}

// Deprecated: Facts is not supported API.
type Facts = corepolicy.Facts

// Deprecated: World is not supported API.
type World = corepolicy.RuleScope

// Deprecated: Compiled is not supported API.
type Compiled = corepolicy.CompiledRules

// Deprecated: Compile is not supported API.
func Compile(policy, index int, r Rule) Compiled {
	return corepolicy.CompileRules(policy, index, r)
}
