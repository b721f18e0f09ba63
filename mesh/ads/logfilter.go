package ads

import (
	"fmt"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/filters/cel/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy/envoy"
)

// logFilter selects the entries of an access log.
type logFilter = accesslogv3.AccessLogFilter

func onlyTypes(types ...datav3.AccessLogType) *logFilter {
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_LogTypeFilter{
		LogTypeFilter: &accesslogv3.LogTypeFilter{Types: types},
	}}
}

func exceptTypes(types ...datav3.AccessLogType) *logFilter {
	f := onlyTypes(types...)
	f.GetLogTypeFilter().Exclude = true
	return f
}

func allFilters(filters ...*logFilter) *logFilter {
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_AndFilter{
		AndFilter: &accesslogv3.AndFilter{Filters: filters},
	}}
}

func anyFilter(filters ...*logFilter) *logFilter {
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_OrFilter{
		OrFilter: &accesslogv3.OrFilter{Filters: filters},
	}}
}

// sample selects each entry independently of the others of its connection.
func sample(key string, percent uint32) *logFilter {
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_RuntimeFilter{
		RuntimeFilter: &accesslogv3.RuntimeFilter{
			RuntimeKey: key, PercentSampled: &typev3.FractionalPercent{Numerator: percent},
			UseIndependentRandomness: true,
		},
	}}
}

// flagged selects the entries that have one of these response flags of Envoy's, or without an argument any.
func flagged(flags ...string) *logFilter {
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ResponseFlagFilter{
		ResponseFlagFilter: &accesslogv3.ResponseFlagFilter{Flags: flags},
	}}
}

// lasted selects the connections and requests that have lasted at least d.
func lasted(d time.Duration) *logFilter {
	least := atLeast("chancery.log_lasted", uint32(d.Milliseconds()))
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_DurationFilter{
		DurationFilter: &accesslogv3.DurationFilter{Comparison: least},
	}}
}

func atLeast(key string, n uint32) *accesslogv3.ComparisonFilter {
	least := &corev3.RuntimeUInt32{DefaultValue: n, RuntimeKey: key}
	return &accesslogv3.ComparisonFilter{Op: accesslogv3.ComparisonFilter_GE, Value: least}
}

// hasClaim selects the requests whose verified JWT has a claim. If has is false, it selects all other requests instead.
func hasClaim(name string, has bool) *logFilter {
	return hasMetadata(present(has), !has, envoy.TokenMetadata, "payload", name)
}

func present(is bool) *matcherv3.ValueMatcher {
	return &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_PresentMatch{PresentMatch: is}}
}

// hasMetadata selects the entries by a value of their dynamic metadata, and with ifMissing also those without it.
func hasMetadata(value *matcherv3.ValueMatcher, ifMissing bool, namespace string, path ...string) *logFilter {
	m := &matcherv3.MetadataMatcher{Filter: namespace, Value: value}
	for _, key := range path {
		m.Path = append(m.Path,
			&matcherv3.MetadataMatcher_PathSegment{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}})
	}
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_MetadataFilter{
		MetadataFilter: &accesslogv3.MetadataFilter{Matcher: m, MatchIfKeyNotFound: wrapperspb.Bool(ifMissing)},
	}}
}

// detailsStart returns a condition in CEL: the details of a response or of a connection's termination have a prefix.
func detailsStart(prefix string) string {
	return fmt.Sprintf(`(has(response.code_details) && response.code_details.startsWith(%[1]q) || `+
		`has(connection.termination_details) && connection.termination_details.startsWith(%[1]q))`, prefix)
}

// stateStarts returns a condition in CEL: a WebAssembly filter has stored a value with an ASCII prefix under a key of
// the filter state. Such values are bytes, which CEL can only compare.
func stateStarts(key, prefix string) string {
	return fmt.Sprintf(`(%[1]q in filter_state && filter_state[%[1]q] >= b%[2]q && filter_state[%[1]q] < b%[3]q)`,
		key, prefix, prefix+"\xff")
}

// satisfies selects the entries for which a CEL expression is true.
func satisfies(cel string) *logFilter {
	return &logFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ExtensionFilter{
		ExtensionFilter: &accesslogv3.ExtensionFilter{
			Name: "envoy.access_loggers.extension_filters.cel",
			ConfigType: &accesslogv3.ExtensionFilter_TypedConfig{
				TypedConfig: pack(&celv3.ExpressionFilter{Expression: cel}),
			},
		},
	}}
}
