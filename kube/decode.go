package kube

import (
	"io"
	"net/http"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	jsonserializer "k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/util/json"
)

// A CRD may preserve unknown fields, so an API server can return any JSON that a tenant wrote. client-go fails the
// whole list or watch if it cannot decode one object. This file removes the two ways to cause that: a stray field such
// as "apiversion" (exactKind), and extreme nesting (depthLimiter).

// codecs are client-go's serializers, with these changes: the JSON one finds an object's kind case-sensitively, and the
// watches use less memory (see frames.go and protobuf.go).
type codecs struct {
	runtime.NegotiatedSerializer
	infos []runtime.SerializerInfo
}

func newCodecs(scheme *runtime.Scheme) codecs {
	c := codecs{NegotiatedSerializer: serializer.NewCodecFactory(scheme).WithoutConversion()}
	c.infos = slices.Clone(c.NegotiatedSerializer.SupportedMediaTypes())
	for i := range c.infos {
		if c.infos[i].MediaType == runtime.ContentTypeJSON {
			c.infos[i].Serializer = jsonserializer.NewSerializerWithOptions(exactKind{}, scheme, scheme,
				jsonserializer.SerializerOptions{})
		} else if info := &c.infos[i]; info.MediaType == runtime.ContentTypeProtobuf {
			stream := *info.StreamSerializer
			stream.Serializer = eventDecoder{stream.Serializer}
			stream.Framer = bufferedFramer{stream.Framer}
			info.Serializer = objectDecoder{info.Serializer, scheme}
			info.StreamSerializer = &stream
		}
	}
	return c
}

// SupportedMediaTypes returns the serializers with a new jsonStream each time, because that has state and no two
// watches may share one. Other requests do not use it.
func (c codecs) SupportedMediaTypes() []runtime.SerializerInfo {
	infos := slices.Clone(c.infos)
	for i := range infos {
		if info := &infos[i]; info.MediaType == runtime.ContentTypeJSON {
			stream := *info.StreamSerializer
			own := &jsonStream{Framer: stream.Framer, Serializer: stream.Serializer}
			stream.Framer = own
			stream.Serializer = own
			info.StreamSerializer = &stream
		}
	}
	return infos
}

// exactKind reads apiVersion and kind, and ignores stray fields such as "apiversion".
type exactKind struct{}

func (exactKind) Interpret(data []byte) (*schema.GroupVersionKind, error) {
	var head metav1.TypeMeta
	if err := json.Unmarshal(data, &head); err != nil {
		return nil, err
	}
	return new(head.GroupVersionKind()), nil
}

// maxDepth is far deeper than any valid field. An API server stores objects that are nested up to the limit of Go's
// decoder, 10,000 levels. The list or event around such an object then exceeds that limit.
const maxDepth = 500

// depthLimiter empties the arrays and objects that are nested maxDepth deep in JSON responses.
type depthLimiter struct{ next http.RoundTripper }

func (d depthLimiter) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := d.next.RoundTrip(req)
	if err == nil && strings.HasPrefix(resp.Header.Get("Content-Type"), runtime.ContentTypeJSON) {
		resp.Body = &shallowBody{ReadCloser: resp.Body}
	}
	return resp, err
}

// WrappedRoundTripper lets client-go reach the transport, to close its idle connections.
func (d depthLimiter) WrappedRoundTripper() http.RoundTripper { return d.next }

// shallowBody is a JSON response body in which all that is nested too deep is overwritten with spaces.
type shallowBody struct {
	io.ReadCloser
	depth           int
	quoted, escaped bool
}

func (b *shallowBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	for i, c := range p[:n] {
		before := b.depth
		switch {
		case b.escaped:
			b.escaped = false
		case b.quoted:
			b.quoted = c != '"'
			b.escaped = c == '\\'
		case c == '"':
			b.quoted = true
		case c == '{' || c == '[':
			b.depth++
		case c == '}' || c == ']':
			b.depth--
		}
		if min(before, b.depth) >= maxDepth { // keeps the brackets at maxDepth themselves
			p[i] = ' '
		}
	}
	return n, err
}
