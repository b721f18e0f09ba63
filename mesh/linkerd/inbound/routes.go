package inbound

import (
	"slices"
	"strings"

	grpcroute "github.com/linkerd/linkerd2-proxy-api/go/grpc_route"
	httproute "github.com/linkerd/linkerd2-proxy-api/go/http_route"
	httptypes "github.com/linkerd/linkerd2-proxy-api/go/http_types"
	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

func (e encoder) httpRoute(r *policy.Route) *pb.HttpRoute {
	return &pb.HttpRoute{
		Metadata: metadata(r.Ref, r.Ref.Kind), Hosts: collect.Map(r.Hosts, host),
		Authorizations: collect.Map(r.Grants, e.authz),
		Rules: collect.Map(r.Rules, func(rule policy.RouteRule) *pb.HttpRoute_Rule {
			return &pb.HttpRoute_Rule{Matches: collect.Map(rule.Matches, httpMatch),
				Filters: collect.Map(rule.Filters, httpFilter)}
		}),
	}
}

func (e encoder) grpcRoute(r *policy.Route) *pb.GrpcRoute {
	return &pb.GrpcRoute{
		Metadata: metadata(r.Ref, r.Ref.Kind), Hosts: collect.Map(r.Hosts, host),
		Authorizations: collect.Map(r.Grants, e.authz),
		Rules: collect.Map(r.Rules, func(rule policy.RouteRule) *pb.GrpcRoute_Rule {
			return &pb.GrpcRoute_Rule{Matches: collect.Map(rule.Matches, grpcMatch),
				Filters: collect.Map(rule.Filters, grpcFilter)}
		}),
	}
}

func host(name string) *httproute.HostMatch {
	suffix, wild := strings.CutPrefix(name, "*.")
	if !wild {
		return &httproute.HostMatch{Match: &httproute.HostMatch_Exact{Exact: name}}
	}
	labels := strings.Split(suffix, ".")
	slices.Reverse(labels)
	return &httproute.HostMatch{Match: &httproute.HostMatch_Suffix_{Suffix: &httproute.HostMatch_Suffix{ReverseLabels: labels}}}
}

func httpMatch(m policy.RouteMatch) *httproute.HttpRouteMatch {
	out := &httproute.HttpRouteMatch{
		Headers: collect.Map(m.Headers, headerMatch), QueryParams: collect.Map(m.Query, queryMatch),
	}
	switch m.Path.Type {
	case policy.Exact:
		out.Path = &httproute.PathMatch{Kind: &httproute.PathMatch_Exact{Exact: m.Path.Text}}
	case policy.Prefix:
		out.Path = &httproute.PathMatch{Kind: &httproute.PathMatch_Prefix{Prefix: m.Path.Text}}
	case policy.Regex:
		out.Path = &httproute.PathMatch{Kind: &httproute.PathMatch_Regex{Regex: anchor(m.Path.Text)}}
	}
	if method, ok := httptypes.HttpMethod_Registered_value[m.Method]; ok { // the parser accepts no others
		out.Method = &httptypes.HttpMethod{
			Type: &httptypes.HttpMethod_Registered_{Registered: httptypes.HttpMethod_Registered(method)},
		}
	}
	return out
}

// anchor makes an expression match whole texts. The proxy takes the leftmost match and then compares its length, so
// that /a|/ab would otherwise miss /ab.
func anchor(expr string) string { return "^(?:" + expr + ")$" }

func grpcMatch(m policy.RouteMatch) *grpcroute.GrpcRouteMatch {
	return &grpcroute.GrpcRouteMatch{
		Rpc:     &grpcroute.GrpcRpcMatch{Service: m.RPC.Service, Method: m.RPC.Method},
		Headers: collect.Map(m.Headers, headerMatch),
	}
}

func headerMatch(h policy.NamedValue) *httproute.HeaderMatch {
	if h.Value.Type == policy.Regex {
		return &httproute.HeaderMatch{Name: h.Name, Value: &httproute.HeaderMatch_Regex{Regex: anchor(h.Value.Text)}}
	}
	return &httproute.HeaderMatch{Name: h.Name, Value: &httproute.HeaderMatch_Exact{Exact: []byte(h.Value.Text)}}
}

func queryMatch(q policy.NamedValue) *httproute.QueryParamMatch {
	if q.Value.Type == policy.Regex {
		return &httproute.QueryParamMatch{Name: q.Name,
			Value: &httproute.QueryParamMatch_Regex{Regex: anchor(q.Value.Text)}}
	}
	return &httproute.QueryParamMatch{Name: q.Name, Value: &httproute.QueryParamMatch_Exact{Exact: q.Value.Text}}
}

func httpFilter(f policy.RouteFilter) *pb.HttpRoute_Filter {
	if f.Redirect != nil {
		return &pb.HttpRoute_Filter{Kind: &pb.HttpRoute_Filter_Redirect{Redirect: redirect(f.Redirect)}}
	}
	return &pb.HttpRoute_Filter{Kind: &pb.HttpRoute_Filter_RequestHeaderModifier{RequestHeaderModifier: modifier(f)}}
}

func grpcFilter(f policy.RouteFilter) *pb.GrpcRoute_Filter {
	return &pb.GrpcRoute_Filter{Kind: &pb.GrpcRoute_Filter_RequestHeaderModifier{RequestHeaderModifier: modifier(f)}}
}

func modifier(f policy.RouteFilter) *httproute.RequestHeaderModifier {
	header := func(h policy.NamedValue) *httptypes.Headers_Header {
		return &httptypes.Headers_Header{Name: h.Name, Value: []byte(h.Value.Text)}
	}
	return &httproute.RequestHeaderModifier{
		Add:    &httptypes.Headers{Headers: collect.Map(f.Add, header)},
		Set:    &httptypes.Headers{Headers: collect.Map(f.Set, header)},
		Remove: f.Remove,
	}
}

func redirect(r *policy.Redirect) *httproute.RequestRedirect {
	out := &httproute.RequestRedirect{Host: r.Host, Port: uint32(r.Port), Status: uint32(r.Status)}
	if scheme, ok := httptypes.Scheme_Registered_value[strings.ToUpper(r.Scheme)]; ok {
		out.Scheme = &httptypes.Scheme{Type: &httptypes.Scheme_Registered_{Registered: httptypes.Scheme_Registered(scheme)}}
	}
	if r.FullPath != "" {
		out.Path = &httproute.PathModifier{Replace: &httproute.PathModifier_Full{Full: r.FullPath}}
	} else if r.PathPrefix != "" {
		out.Path = &httproute.PathModifier{Replace: &httproute.PathModifier_Prefix{Prefix: r.PathPrefix}}
	}
	return out
}
