// This file implements join tokens. A token has 256 random bits and is printed once. Only its SHA-256 is stored.

package membership

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// The limits of a token's lifetime.
const (
	DefaultTokenTTL = 15 * time.Minute
	MaxTokenTTL     = 24 * time.Hour
)

const tokenPrefix = "fyj_" // tokenPrefix lets secret scanners recognise a leaked join token.

// observerSuffix marks an observer's join token. The token's hash covers the suffix, so a joining node cannot add or remove it.
const observerSuffix = ".observer"

func (t Token) forObserver() Token { return t + observerSuffix }

func (t Token) observer() bool {
	return strings.HasSuffix(strings.TrimSpace(string(t)), observerSuffix)
}

// Token is a join token in its text form. It is a secret until it is redeemed.
type Token string

// newToken returns a token of 256 random bits. crypto/rand never fails.
func newToken() Token {
	var secret [32]byte
	_, _ = rand.Read(secret[:])
	return Token(tokenPrefix + base64.RawURLEncoding.EncodeToString(secret[:]))
}

// Check returns ErrToken if the text is not a join token.
func (t Token) Check() error {
	_, err := t.hash()
	return err
}

// hash returns the digest that is stored for the token, or ErrToken if the text is malformed.
func (t Token) hash() ([sha256.Size]byte, error) {
	text, ok := strings.CutPrefix(strings.TrimSpace(string(t)), tokenPrefix)
	text = strings.TrimSuffix(text, observerSuffix)
	secret, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if !ok || err != nil || len(secret) != 32 || len(text) != base64.RawURLEncoding.EncodedLen(32) { // the decoder ignores newlines, so check the length too
		return [sha256.Size]byte{}, ErrToken.Because("the text is not a join token")
	}
	if t.observer() {
		secret = append(secret, observerSuffix...)
	}
	return sha256.Sum256(secret), nil
}

// String hides the secret from logs.
func (t Token) String() string { return tokenPrefix + "…" }

// IssueToken creates a join token for a node, valid for MaxTokenTTL. It writes directly to the token store, so the cluster need not be running yet.
func IssueToken(ctx context.Context, tokens cluster.TokenStore, c fsm.ClusterID, node fsm.NodeID, by string) (Token, error) {
	token := newToken()
	hash, err := token.hash()
	if err != nil {
		return "", err
	}
	return token, tokens.CreateToken(ctx, hash, c, node, MaxTokenTTL, by)
}
