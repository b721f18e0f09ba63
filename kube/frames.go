package kube

import (
	"bytes"
	"encoding/json"
	"io"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// client-go reads a JSON watch through two buffers, which keep the size of the largest event until the watch ends. One
// large object of each kind would therefore cost a server 50 MB. This file keeps large events out of both buffers:
// frameReader gives client-go a tiny placeholder frame, and jsonStream.Decode decodes the real event in its place.

// largeEvent is the size above which an event is not left in a buffer.
const largeEvent = 64 << 10

// jsonStream is the framer and the event decoder of one watch. client-go decodes each frame before it reads the next.
type jsonStream struct {
	runtime.Framer
	runtime.Serializer
	large []byte // the event that the last frame was a placeholder for, or nil
}

func (s *jsonStream) NewFrameReader(body io.ReadCloser) io.ReadCloser {
	return &frameReader{Closer: body, stream: s, source: body, decoder: json.NewDecoder(body)}
}

func (s *jsonStream) Decode(
	frame []byte, defaults *schema.GroupVersionKind, into runtime.Object,
) (runtime.Object, *schema.GroupVersionKind, error) {
	if s.large != nil {
		frame = s.large
		s.large = nil
	}
	return s.Serializer.Decode(frame, defaults, into)
}

// frameReader splits the body of a watch into its JSON events.
type frameReader struct {
	io.Closer
	stream  *jsonStream
	source  io.Reader // what decoder reads from
	decoder *json.Decoder
	rest    []byte // the unread part of the current frame
}

// Read returns the next frame, or a part of it and io.ErrShortBuffer.
func (r *frameReader) Read(p []byte) (int, error) {
	if r.rest == nil {
		event := json.RawMessage(p[:0:len(p)]) // an event that fits needs no allocation
		if err := r.decoder.Decode(&event); err != nil {
			return 0, err
		}
		r.rest = event
		if len(event) > largeEvent {
			r.stream.large = event
			r.rest = []byte("0") // the placeholder, which no other decoder would accept as an event
			// Replace the decoder, whose buffer has grown, and keep what it has read ahead.
			ahead, _ := io.ReadAll(r.decoder.Buffered())
			r.source = io.MultiReader(bytes.NewReader(ahead), r.source)
			r.decoder = json.NewDecoder(r.source)
		}
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	if len(r.rest) > 0 {
		return n, io.ErrShortBuffer
	}
	r.rest = nil
	return n, nil
}
