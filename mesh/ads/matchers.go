package ads

import (
	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type (
	matcher   = xdsmatcherv3.Matcher
	onMatch   = xdsmatcherv3.Matcher_OnMatch
	matchCase = xdsmatcherv3.Matcher_MatcherList_FieldMatcher
	condition = xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate
)

// input wraps the input, custom match or action of a matcher.
func input(name string, m proto.Message) *xdscorev3.TypedExtensionConfig {
	return &xdscorev3.TypedExtensionConfig{Name: name, TypedConfig: pack(m)}
}

func useChain(name string) *onMatch {
	return &onMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: input(name, wrapperspb.String(name))}}
}

func nested(m *matcher) *onMatch {
	return &onMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{Matcher: m}}
}

// byValue returns a matcher that selects the case whose key equals the input.
func byValue(in *xdscorev3.TypedExtensionConfig, cases map[string]*onMatch, otherwise *onMatch) *matcher {
	return &matcher{OnNoMatch: otherwise, MatcherType: &xdsmatcherv3.Matcher_MatcherTree_{
		MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
			Input: in, TreeType: &xdsmatcherv3.Matcher_MatcherTree_ExactMatchMap{
				ExactMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: cases},
			},
		},
	}}
}

// ifALPN selects a chain if the client offers one of the protocols.
func ifALPN(protocols []string, chain string, otherwise *onMatch) *onMatch {
	var cases []*matchCase
	for _, p := range protocols { // the input has the form 'a','b'
		has := &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Contains{Contains: "'" + p + "'"}}
		cases = append(cases, textCase(input("alpn", &inputsv3.ApplicationProtocolInput{}), has, useChain(chain)))
	}
	return firstOf(cases, otherwise)
}

func textCase(in *xdscorev3.TypedExtensionConfig, text *xdsmatcherv3.StringMatcher, then *onMatch) *matchCase {
	return caseOf(&condition{
		Input: in, Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{ValueMatch: text},
	}, then)
}

func caseOf(c *condition, then *onMatch) *matchCase {
	return &matchCase{OnMatch: then, Predicate: &xdsmatcherv3.Matcher_MatcherList_Predicate{
		MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{SinglePredicate: c},
	}}
}

// firstOf selects the first case that matches.
func firstOf(cases []*matchCase, otherwise *onMatch) *onMatch {
	if len(cases) == 0 {
		return otherwise
	}
	list := &xdsmatcherv3.Matcher_MatcherList{Matchers: cases}
	return nested(&matcher{OnNoMatch: otherwise, MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: list}})
}

func ifTLS(then, otherwise *onMatch) *matcher {
	return byValue(input("transport", &inputsv3.TransportProtocolInput{}), map[string]*onMatch{"tls": then}, otherwise)
}
