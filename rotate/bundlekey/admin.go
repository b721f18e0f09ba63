package bundlekey

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// service implements the admin RPCs for the bundle key and the recovery key.
type service struct {
	adminv1.UnimplementedBundleKeysServer
	*Controller
}

// Admin returns the admin service.
func (c *Controller) Admin() adminv1.BundleKeysServer { return service{Controller: c} }

// GetBundleKeys audits the read, and returns the keys and what a rotation waits for.
func (s service) GetBundleKeys(
	ctx context.Context, _ *adminv1.GetBundleKeysRequest,
) (*adminv1.BundleKeysStatus, error) {
	if err := access.RecordedRead(ctx, access.ActorOf, s.env.RecordRead, "bundle-key show"); err != nil {
		return nil, err
	}
	return s.status(), nil
}

func (s service) status() *adminv1.BundleKeysStatus {
	state := s.state()
	st := &adminv1.BundleKeysStatus{KeyHistory: state.KeyHistory, Waiting: s.waiting()}
	st.OtherRecoveryKeys, _ = s.otherRecoveryKeys()
	if b := state.BundleKey; b != nil {
		st.Key = b.Public
		st.KeyRef = b.KeyRef
		st.Created = timestamppb.New(b.Created)
	}
	if next := state.NextBundleKey; next != nil {
		st.NextPin = next.Pin()
	}
	return st
}

// change audits a command, and applies it to the newest document. An error of apply refuses the command.
func (s service) change(
	ctx context.Context, detail string, apply func(*document.DomainState) error,
) (*adminv1.BundleKeysStatus, error) {
	a := s.env.Authority
	if err := access.Audited(ctx, access.ActorOf, s.env.Log, detail); err != nil {
		return nil, err
	}
	var refusal error
	err := a.Change(ctx, func(next *document.Document) error {
		refusal = apply(next.State(a.Domain()))
		return refusal
	})
	switch {
	case err == nil:
		return s.status(), nil
	case errors.Is(err, refusal):
		return nil, status.Error(codes.FailedPrecondition, refusal.Error())
	}
	return nil, access.ChangeError(err, "chancery bundle-key show")
}

// RotateBundleKey generates and stores the next key, which the leader activates later. It changes nothing if a next key
// is already waiting.
func (s service) RotateBundleKey(
	ctx context.Context, _ *adminv1.RotateBundleKeyRequest,
) (*adminv1.BundleKeysStatus, error) {
	// The key is generated only once, although the change may be applied several times.
	var made *document.BundleKey
	st, err := s.change(ctx, "bundle-key rotate", func(state *document.DomainState) (err error) {
		if state.NextBundleKey != nil {
			return replica.ErrUnchanged
		}
		if made == nil {
			made, err = s.generate(ctx)
		}
		if err == nil {
			state.NextBundleKey = &document.NextBundleKey{BundleKey: *made}
		}
		return err
	})
	// Delete the new key from the key store if the document does not refer to it. After an error the key is kept,
	// because the write may have succeeded.
	if made != nil && made.KeyRef != "" && err == nil {
		needed := s.env.Authority.Document().KeyRefs()
		keys.DropUnneeded(ctx, s.env.Keys, map[string]bool{made.KeyRef: true}, needed, s.env.Logger)
	}
	return st, err
}

// generate creates a P-256 key in the key store, or else an Ed25519 key that is sealed for the state.
func (s service) generate(ctx context.Context) (*document.BundleKey, error) {
	if !s.env.InStore {
		_, key, _ := ed25519.GenerateKey(nil) // cannot fail
		return document.SealBundleKey(key, s.env.Authority.Domain(), s.env.Sealer)
	}
	ref, err := s.env.Keys.Generate(ctx, ca.P256)
	if err != nil {
		return nil, fmt.Errorf("creating the bundle key in the key store: %w", err)
	}
	key, err := s.env.Keys.Open(ctx, ref)
	if err != nil {
		return nil, fmt.Errorf("opening the new bundle key %s: %w", ref, err)
	}
	now := time.Now().UTC().Truncate(time.Second)
	return &document.BundleKey{Public: endorsement.PublicKey(key), KeyRef: ref, Created: now}, nil
}

// AbortBundleKeyRotation discards the next key.
func (s service) AbortBundleKeyRotation(
	ctx context.Context, _ *adminv1.AbortBundleKeyRotationRequest,
) (*adminv1.BundleKeysStatus, error) {
	return s.change(ctx, "bundle-key abort", func(state *document.DomainState) error {
		if state.NextBundleKey == nil {
			return errors.New("no rotation of the bundle key is waiting; a finished one cannot be undone")
		}
		state.NextBundleKey = nil
		return nil
	})
}

// SetRecoveryKey signs the admin's statement with the bundle key, and appends it to the key history. If a recovery key
// exists already, it must have approved the statement.
func (s service) SetRecoveryKey(
	ctx context.Context, q *adminv1.SetRecoveryKeyRequest,
) (*adminv1.BundleKeysStatus, error) {
	h, err := endorsement.ParseHistory(q.GetStatement())
	if err != nil || len(h) != 1 || len(h[0].Recovery) != ed25519.PublicKeySize {
		return nil, status.Error(codes.InvalidArgument, "expected one statement that names an Ed25519 recovery key")
	}
	next := h[0]
	return s.change(ctx, "recovery key "+endorsement.PinOf(next.Recovery), func(state *document.DomainState) error {
		if err := checkRecoveryKey(state, &next); err != nil {
			return err
		}
		key, err := state.BundleKey.Open(ctx, s.env.Authority.Domain(), s.env.Sealer, s.env.Keys)
		if err == nil {
			err = next.Sign(key)
		}
		if err != nil {
			return err
		}
		if !next.Valid() {
			return errors.New("the statement is not approved by the present recovery key")
		}
		state.AddStatement(next)
		return nil
	})
}

// checkRecoveryKey refuses a statement that clients would ignore.
func checkRecoveryKey(state *document.DomainState, next *endorsement.Statement) error {
	history := state.History()
	last := history.Last()
	usedBefore := func(s endorsement.Statement) bool { return bytes.Equal(s.Recovery, next.Recovery) }
	isFirst := next.Kind == endorsement.Introduce && next.Serial == 0 && len(next.By) == 0
	replaces := next.Kind == endorsement.Replace && next.Serial > last.Serial && bytes.Equal(next.By, last.Recovery)
	switch {
	case bytes.Equal(next.Recovery, last.Recovery):
		return replica.ErrUnchanged
	case !bytes.Equal(next.Key, state.BundleKey.Public):
		return errors.New("the bundle key has changed meanwhile; run the command again")
	case slices.ContainsFunc(history, usedBefore):
		return errors.New("that recovery key was replaced, and cannot return")
	case len(last.Recovery) == 0 && !isFirst:
		return errors.New("this CA has no recovery key to replace")
	case len(last.Recovery) > 0 && !replaces:
		return fmt.Errorf("only the present recovery key %s can name the next one", endorsement.PinOf(last.Recovery))
	}
	return nil
}
