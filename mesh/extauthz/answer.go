package extauthz

import (
	"net/http"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
)

// allow builds the response for an allowed request, with the header changes from token verification.
func allow(v verdict, isHTTP bool) *authv3.CheckResponse {
	answer := &authv3.CheckResponse{Status: &rpcstatus.Status{Code: int32(codes.OK)}}
	if !isHTTP {
		return answer
	}
	ok := &authv3.OkHttpResponse{QueryParametersToRemove: v.tokens.RemoveParams}
	set := map[string]*corev3.HeaderValue{}
	for _, h := range v.tokens.AddHeaders {
		if one := set[h.Name]; one != nil {
			one.Value += "," + h.Value // an append action would overwrite, unless a deprecated field is used
			continue
		}
		// Envoy removes headers after setting them, so a header that is set is overwritten instead of removed.
		set[h.Name] = &corev3.HeaderValue{Key: h.Name, Value: h.Value}
		ok.Headers = append(ok.Headers, &corev3.HeaderValueOption{
			Header: set[h.Name], AppendAction: corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD,
		})
	}
	for _, name := range v.tokens.RemoveHeaders {
		if set[name] == nil {
			ok.HeadersToRemove = append(ok.HeadersToRemove, name)
		}
	}
	answer.HttpResponse = &authv3.CheckResponse_OkResponse{OkResponse: ok}
	return answer
}

// deny builds the response for a denied request.
func (s *Server) deny(v verdict, isHTTP bool) *authv3.CheckResponse {
	answer := &authv3.CheckResponse{Status: &rpcstatus.Status{Code: int32(codes.PermissionDenied)}}
	if !isHTTP {
		return answer
	}
	body := "access denied"
	if s.cfg.Explain && v.result != resultRefused {
		body += ": " + v.why
		if v.policy != nil {
			body += " (" + v.policy.String() + ")"
		}
	}
	denied := &authv3.DeniedHttpResponse{
		Status: &typev3.HttpStatus{Code: typev3.StatusCode(v.status)}, Body: body + "\n",
		Headers: []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{Key: "content-type", Value: "text/plain"}}},
	}
	if v.status == http.StatusUnauthorized {
		challenge := `Bearer error="invalid_token"`
		if v.noToken {
			challenge = "Bearer" // RFC 6750 gives no error code to a request without a token
		}
		denied.Headers = append(denied.Headers, &corev3.HeaderValueOption{
			Header: &corev3.HeaderValue{Key: "www-authenticate", Value: challenge},
		})
	}
	answer.HttpResponse = &authv3.CheckResponse_DeniedResponse{DeniedResponse: denied}
	return answer
}
