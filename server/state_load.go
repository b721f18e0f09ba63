package server

import (
	"context"
	"errors"
	"log/slog"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
)

// State is an authenticated document, with the sealing key that authenticated it.
type State struct {
	Sealer   *keys.Sealer
	Data     []byte // the document as it is stored
	Document *document.Document
}

// StatePart names what could not be loaded.
type StatePart int

// The parts of the state, in the order in which they are loaded.
const (
	PartStore StatePart = iota
	PartSealingKey
	PartDocument
	PartRows
)

// partError is an error with the part of the state that caused it.
type partError struct {
	part StatePart
	error
}

func (e partError) Unwrap() error { return e.error }

// FailedPart returns the part that caused an error of ReadState. It is PartStore for any error that names no part.
func FailedPart(err error) StatePart {
	e, _ := errors.AsType[partError](err)
	return e.part
}

// loadState reads and authenticates the document of a store.
func (s *Storage) loadState(ctx context.Context, st store.Document) (*State, error) {
	data, version, err := st.Load(ctx)
	if err != nil {
		return nil, err
	}
	return s.authenticate(data, version)
}

// authenticate loads the sealing key, and verifies and decodes a stored document with it.
func (s *Storage) authenticate(data []byte, version uint64) (*State, error) {
	sealer, err := keys.LoadSealer(s.sealingKey)
	if err != nil {
		return nil, partError{PartSealingKey, err}
	}
	doc, err := document.Decode(data, version, sealer)
	if err != nil {
		return nil, partError{PartDocument, err}
	}
	return &State{sealer, data, doc}, nil
}

// ReadState reads and authenticates the document and its rows, as a starting server does. It neither locks nor changes
// the store. If only the rows fail, it returns the state together with the error.
func (s *Storage) ReadState(ctx context.Context) (state *State, err error) {
	err = s.store.WithStore(ctx, func(st store.Document) (err error) {
		if state, err = s.loadState(ctx, st); err != nil {
			return err
		}
		if _, err := rows.LoadFor(ctx, st, state.Sealer, state.Data, state.Document); err != nil {
			return partError{PartRows, err}
		}
		return nil
	})
	return state, err
}

// Stored is an open store and its state.
type Stored struct {
	Store store.Store
	State
}

// OpenState opens the store, which the caller closes, and reads and authenticates the document.
func (s *Storage) OpenState(ctx context.Context) (*Stored, error) {
	return s.openStored(ctx, slog.New(slog.DiscardHandler))
}

// openStored is OpenState with a logger. It also switches the settings to the lineage's name; see InLine.
func (s *Storage) openStored(ctx context.Context, logger *slog.Logger) (*Stored, error) {
	st, err := s.store.Open(ctx, logger)
	if err != nil {
		return nil, s.explainStore(err)
	}
	state, err := s.loadState(ctx, st)
	if err != nil {
		st.Close()
		if FailedPart(err) == PartStore {
			err = s.explainStore(err)
		}
		return nil, err
	}
	s.InLine(state.Document)
	return &Stored{st, *state}, nil
}

// Direct opens the state and calls f with it and the audit log, while no server runs here.
func (s *Storage) Direct(ctx context.Context, f func(*Stored, *audit.Log) error) error {
	st, err := s.OpenState(ctx)
	if err != nil {
		return err
	}
	defer st.Store.Close()
	log, err := s.OpenAuditLog()
	if err != nil {
		return err
	}
	defer log.Close()
	return f(st, log)
}
