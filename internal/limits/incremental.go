package limits

import (
	"bytes"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

// ReceiveIncrementally passes the encoding of a client stream's next message to read as it arrives, and discards what
// read leaves. Method.Message does not apply, because the server holds no more than the call's flow-control window. The
// handler must report what it retains with Keep. At the end of the stream the error is io.EOF.
func ReceiveIncrementally(stream grpc.ServerStream, read func(message io.Reader, size int64) error) error {
	c, _ := stream.Context().Value(callContextKey{}).(*call)
	if c == nil || c.transport == nil { // the stream is not from a Server, so gRPC's own limit applies
		var whole emptypb.Empty // all fields are unknown to it, and so are kept as they are
		if err := stream.RecvMsg(&whole); err != nil {
			return err
		}
		data := whole.ProtoReflect().GetUnknown()
		return read(bytes.NewReader(data), int64(len(data)))
	}
	size, err := c.readPrefix()
	if err != nil {
		return c.fail(err)
	}
	c.consumed(prefixBytes)
	message := io.LimitReader(callReader{c}, size)
	if err = read(message, size); err == nil {
		_, err = io.Copy(io.Discard, message)
	}
	return c.fail(err)
}

// callReader reads the bytes of a call. Each Read waits until p is full, so p must not reach past the message.
type callReader struct{ call *call }

func (r callReader) Read(p []byte) (int, error) {
	frames, err := r.call.transport.Read(min(len(p), window/2))
	if errors.Is(err, io.EOF) {
		return 0, io.ErrUnexpectedEOF
	} else if err != nil {
		return 0, err
	}
	defer frames.Free()
	n := frames.CopyTo(p)
	r.call.consumed(n)
	return n, nil
}

// consumed takes n bytes that were read off the call's account, with a proportional share of the buffers' overhead.
func (c *call) consumed(n int) {
	a := &c.account
	c.conn.update(a, func() {
		a.unread = max(0, a.unread-n)
		a.overhead = int(int64(a.overhead) * int64(a.unread) / int64(max(1, a.unread+n)))
	})
}
