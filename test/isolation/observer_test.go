package isolation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

// observer follows the resources of one client. After freeze, it checks every update, so that it also notices a change
// that is undone at once.
type observer struct {
	name string
	// intrudes checks a resource that did not exist at the freeze. Optional.
	intrudes func(proto.Message) error

	mu       sync.Mutex // guards the rest
	current  map[string]proto.Message
	baseline map[string]proto.Message
	faults   []error
	broken   error // of the last connection
}

// observe runs follow, and again whenever it fails, until the test ends.
func observe(t *testing.T, o *observer, follow func(context.Context, *observer) error) *observer {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	o.current = map[string]proto.Message{}
	wg.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; {
			err := follow(ctx, o)
			o.mu.Lock()
			o.broken = err
			clear(o.current)
			o.mu.Unlock()
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
		}
	})
	return o
}

// put records an update. A nil message is a removal.
func (o *observer) put(name string, m proto.Message) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.current[name] = m
	if m == nil {
		delete(o.current, name)
	}
	var err error
	switch was := o.baseline[name]; {
	case was != nil && m == nil:
		err = errors.New("was removed")
	case was != nil && !proto.Equal(was, m):
		err = fmt.Errorf("changed from\n%.3000s\nto\n%.3000s", prototext.Format(was), prototext.Format(m))
	case was == nil && m != nil && o.baseline != nil && o.intrudes != nil:
		err = o.intrudes(m)
	}
	if err != nil && len(o.faults) < 3 {
		o.faults = append(o.faults, fmt.Errorf("%s: %s %w", o.name, name, err))
	}
}

func mentions(m proto.Message, word string) bool {
	return bytes.Contains(must(proto.Marshal(m)), []byte(word))
}

// freeze takes the current resources as those that must not change, except the heartbeat's.
func (o *observer) freeze() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.baseline = maps.Clone(o.current)
	maps.DeleteFunc(o.baseline, func(name string, m proto.Message) bool {
		return strings.Contains(name, "heartbeat") || strings.Contains(name, pulseIP) || mentions(m, "heartbeat")
	})
}

// has checks that the client has its whole baseline, and resources that mention the words.
func (o *observer) has(words ...string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for name := range o.baseline {
		if o.current[name] == nil {
			return fmt.Errorf("%s lacks %s (last error: %v)", o.name, name, o.broken)
		}
	}
	all := slices.Collect(maps.Values(o.current))
	for _, word := range words {
		if !slices.ContainsFunc(all, func(m proto.Message) bool { return mentions(m, word) }) {
			return fmt.Errorf("%s has nothing with %q (last error: %v)", o.name, word, o.broken)
		}
	}
	return nil
}

func (o *observer) fault() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return errors.Join(o.faults...)
}
