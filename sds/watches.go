package sds

import (
	"log/slog"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
)

// Services is notified of the services that clients subscribe to.
type Services interface {
	Subscribe(service string) error
	Unsubscribe(service string) // undoes a successful Subscribe
}

// Subscriptions watches the files and services that subscribed names refer to.
type Subscriptions struct {
	Files    *FileWatcher
	Services Services // may be nil
	Logger   *slog.Logger
}

// Subscribe starts watching the files or service that a name refers to. If it returns true, Unsubscribe must be called
// later.
func (h *Subscriptions) Subscribe(name string) bool {
	var err error
	what := "cannot watch the files of a requested resource"
	if ref, ok := ParseFileRef(name); ok {
		err = h.Files.Subscribe(ref)
	} else if service, ok := IsService(name); ok && h.Services != nil {
		what = "cannot subscribe to the service's identities; the resource stays pending"
		err = h.Services.Subscribe(service)
	} else {
		return false
	}
	if err != nil {
		limits.Logger(h.Logger, "").Warn(what, "resource", text.Clip(name, maxLoggedName), "reason", err.Error())
	}
	return err == nil
}

// Unsubscribe undoes a successful Subscribe.
func (h *Subscriptions) Unsubscribe(name string) {
	if ref, ok := ParseFileRef(name); ok {
		h.Files.Unsubscribe(ref)
	} else if service, ok := IsService(name); ok {
		h.Services.Unsubscribe(service)
	}
}
