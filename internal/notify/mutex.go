package notify

import "sync"

// Mutex is a lock that may be held over slow calls. Its waiters block on a channel, so the fake clock of
// testing/synctest keeps running, which it does not while a goroutine waits for a sync.Mutex. The zero value is
// unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock waits until the mutex is free, and takes it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock releases the mutex, which the caller must hold.
func (m *Mutex) Unlock() { <-m.held }
