package limits

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
)

// This file reads the requests of one gRPC call in place of gRPC, so that each message is checked before it takes
// memory. A large message takes a lease (see pool.go) on the server's wire pool while it is read, and on its decoded
// pool while the handler uses it.

const (
	// expansion is how many times larger than Method.Message a message may be once it is decoded.
	expansion = 4
	// smallDecoded is the size up to which a decoded message needs no lease.
	smallDecoded = 16 << 10
	// prefixBytes is the size of what precedes a gRPC message: a compression flag and the length.
	prefixBytes = 5
	// requestTime is how long the request of a method that takes exactly one may take to arrive. Its handler may hold
	// something that others wait for.
	requestTime = 30 * time.Second
)

var errStalled = status.Error(codes.ResourceExhausted,
	"the call held memory for too long while others waited for it; try again later")

// transport is the part of gRPC's internal stream that a call reads from. gRPC's public API would not do: it has one
// size limit for all methods, and reads a whole message before anything can see the length.
// TestLengthIsCheckedBeforeReading fails if a version of gRPC lacks these methods.
type transport interface {
	ReadMessageHeader([]byte) error
	Read(n int) (mem.BufferSlice, error)
	WriteStatus(*status.Status) error
}

type callContextKey struct{}

// call is the state of one gRPC call.
type call struct {
	server  *Server
	method  *Method
	caller  Caller
	owner   owner
	conn    *conn   // nil if it is not metered
	account account // what the call makes its connection hold

	ctx       context.Context
	transport transport
	slot      *lease // of method.Slots; nil if the method has none
	timeout   *time.Timer
	prefix    [prefixBytes]byte
	received  bool // receiveOnly has been called
	reserved  int  // the bytes of the next response that Build has counted
	// message is the lease of the last decoded message. It is released when the handler asks for the next message.
	message atomic.Pointer[lease]
	ended   atomic.Bool
}

// begin admits a call, after which the caller must call end. It returns nil and no error for a call that it cannot
// bound, which gRPC then reads by itself.
func begin(ctx context.Context) (*call, error) {
	c, _ := ctx.Value(callContextKey{}).(*call)
	t, readable := grpc.ServerTransportStreamFromContext(ctx).(transport)
	if c == nil || !readable {
		return nil, nil
	}
	c.ctx = ctx
	c.transport = t
	c.conn.update(&c.account, func() { c.account.call = c })
	if err := c.server.count(c, 1); err != nil {
		return nil, err
	}
	if slots := c.method.Slots; slots != nil {
		c.slot = slots.pool.claim(c.owner, func() { c.abort(slots.full) })
		if c.slot == nil {
			c.end()
			return nil, slots.full
		}
	}
	if d := c.method.Timeout; d > 0 {
		c.timeout = time.AfterFunc(d, func() {
			c.abort(status.Errorf(codes.DeadlineExceeded, "the call did not finish within %v", d))
		})
	}
	return c, nil
}

// end releases all that begin and the call's last message have taken.
func (c *call) end() {
	c.ended.Store(true)
	c.message.Swap(nil).release()
	c.slot.release()
	if c.timeout != nil {
		c.timeout.Stop()
	}
	_ = c.server.count(c, -1) // only an increase can fail
}

// abort sends an error to the client, and cancels the call.
func (c *call) abort(err error) {
	_ = c.transport.WriteStatus(status.Convert(err)) // the call may be over
}

// receive reads the next request. Like gRPC, it ends the call on any error but io.EOF.
func (c *call) receive(m any) error {
	c.message.Swap(nil).release()
	return c.fail(c.read(m))
}

// receiveOnly reads the request of a method that takes exactly one.
func (c *call) receiveOnly(m any) error {
	if c.received {
		return io.EOF
	}
	c.received = true
	defer time.AfterFunc(requestTime, func() {
		c.abort(status.Errorf(codes.DeadlineExceeded, "the request did not arrive within %v", requestTime))
	}).Stop()
	// A call that waits for its request counts against the budget. With Config.Calls, tap has already counted it.
	if a := &c.account; c.server.config.Calls == 0 {
		c.conn.update(a, func() { a.waiting = callBytes })
		defer c.conn.update(a, func() { a.waiting = 0 })
	}
	if err := c.receive(m); errors.Is(err, io.EOF) {
		return c.fail(status.Error(codes.Internal, "the call has no request"))
	} else if err != nil {
		return err
	}
	switch err := c.transport.ReadMessageHeader(c.prefix[:]); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return c.fail(err)
	}
	return c.fail(status.Error(codes.Internal, "the call has more than one request"))
}

// fail aborts the call with err, which it first converts to a gRPC status. It returns nil and io.EOF unchanged, without
// aborting.
func (c *call) fail(err error) error {
	if _, isStatus := status.FromError(err); err == nil || (errors.Is(err, io.EOF) && !isStatus) {
		return err
	} else if !isStatus {
		code := codes.Unavailable
		switch {
		case errors.Is(err, errBusy):
			code = codes.ResourceExhausted
		case errors.Is(err, io.ErrUnexpectedEOF):
			code = codes.Internal
		case c.ctx.Err() != nil:
			code = status.FromContextError(c.ctx.Err()).Code()
		}
		err = status.Error(code, err.Error())
	}
	c.abort(err)
	return err
}

// readPrefix returns the length of the next message.
func (c *call) readPrefix() (int64, error) {
	if err := c.transport.ReadMessageHeader(c.prefix[:]); err != nil {
		return 0, err
	}
	if c.prefix[0] != 0 {
		return 0, status.Error(codes.Unimplemented, "compressed requests are not accepted")
	}
	return int64(binary.BigEndian.Uint32(c.prefix[1:])), nil
}

// read reads the next message into m, within the method's limit and the server's budget.
func (c *call) read(m any) error {
	length, err := c.readPrefix()
	if err != nil {
		return err
	}
	if length > int64(c.method.Message) {
		return status.Errorf(codes.ResourceExhausted, "received message larger than max (%d vs. %d)", length,
			c.method.Message)
	}
	n := int(length)
	a := &c.account
	unread := prefixBytes + n // the bytes to take off the account once the message is read
	// A message above the flow-control window needs a lease first. The client cannot send the rest of it until Read
	// opens the window. The lease covers its bytes, so they are taken off the account in advance.
	if n > window {
		l, err := c.server.wire.wait(c.ctx, c.owner, n, c.evict)
		if err != nil {
			return err
		}
		defer l.release()
		c.conn.update(a, func() { a.unread -= n })
		unread -= n
	}
	frames, err := c.transport.Read(n)
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}
	// The overhead of the buffers shrinks in proportion to the unread bytes.
	defer c.conn.update(a, func() {
		a.unread = max(0, a.unread-unread)
		a.overhead = int(int64(a.overhead) * int64(a.unread) / int64(a.unread+prefixBytes+n))
	})
	if len(frames) == 1 {
		defer frames.Free()
		return c.decode(frames[0].ReadOnlyData(), m)
	}
	data := frames.Materialize() // gRPC's pool would take 1 MiB for anything above 32 KiB
	frames.Free()
	return c.decode(data, m)
}

// evict aborts a call whose lease a pool has taken away.
func (c *call) evict() { c.abort(errStalled) }

// decode unmarshals a message, if its estimated size in memory is within the limit. For a large one, it first waits for
// a lease.
func (c *call) decode(data []byte, into any) error {
	m := messageOf(into)
	if m == nil {
		return status.Errorf(codes.Internal, "cannot decode a request into %T", into)
	}
	size, err := decodedSize(data, m.ProtoReflect().Descriptor())
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "cannot decode the request: %v", err)
	}
	if limit := max(smallDecoded, expansion*c.method.Message); size > limit {
		return status.Errorf(codes.ResourceExhausted, "cannot decode the request: %v", tooDense(size, limit))
	}
	if size > smallDecoded {
		l, err := c.server.decoded.wait(c.ctx, c.owner, size, c.evict)
		if err != nil {
			return err
		}
		c.message.Store(l)
		if c.ended.Load() { // a handler may return while its goroutine still reads
			defer l.release()
		}
	}
	if err := proto.Unmarshal(data, m); err != nil {
		return status.Errorf(codes.InvalidArgument, "cannot decode the request: %v", err)
	}
	return nil
}

// messageOf returns v as a protobuf message of either API version, or nil if it is none.
func messageOf(v any) proto.Message {
	switch m := v.(type) {
	case proto.Message:
		return m
	case protoadapt.MessageV1:
		return protoadapt.MessageV2Of(m)
	}
	return nil
}

// Abort ends a call with an error, even if its handler is blocked on a client that does not read.
func Abort(ctx context.Context, err error) {
	if c, ok := ctx.Value(callContextKey{}).(*call); ok && c.transport != nil {
		c.abort(err)
	}
}

// Keep sets the number of bytes that a call keeps of its requests, such as the names that it subscribes to. They count
// against its caller's budget until it ends.
func Keep(ctx context.Context, bytes int) {
	if c, ok := ctx.Value(callContextKey{}).(*call); ok {
		c.conn.update(&c.account, func() { c.account.kept = bytes })
	}
}
