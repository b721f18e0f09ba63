// Package notice carries a message about a side effect from the code that causes it to the command that a user ran,
// such as the change of the stored format.
package notice

import "context"

// Trailer is the gRPC trailer in which the admin API returns notices.
const Trailer = "chancery-notice-bin"

type key struct{}

type listener struct {
	actor string
	tell  func(text string)
}

// With returns a context whose notices go to tell, which may be nil. actor names the admin whose request the context
// belongs to, or is empty.
func With(ctx context.Context, actor string, tell func(text string)) context.Context {
	return context.WithValue(ctx, key{}, listener{actor, tell})
}

// Actor returns the admin whose request ctx belongs to. It is empty for unattended work.
func Actor(ctx context.Context) string {
	l, _ := ctx.Value(key{}).(listener)
	return l.actor
}

// Send sends complete sentences to the user behind ctx, if there is one.
func Send(ctx context.Context, text string) {
	if l, _ := ctx.Value(key{}).(listener); l.tell != nil {
		l.tell(text)
	}
}
