package message_test

import (
	"errors"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/message"
)

func TestMergeNamesEachMemberOnce(t *testing.T) {
	forwarded := &message.UnreachableError{Err: errors.New("could not reach d")}
	first := &message.UnreachableError{Members: []string{"d", "c"}, Err: errWhy}
	second := &message.UnreachableError{Members: []string{"c"}, Err: errors.New("later")}
	merged := &message.UnreachableError{Members: []string{"c", "d"}, Err: errWhy}
	wantEqual(t, "no error", message.Merge(nil, nil), nil)
	wantEqual(t, "no members", message.Merge(forwarded), forwarded)
	wantEqual(t, "members", message.Merge(nil, forwarded, first, second), merged)
	wantEqual(t, "a refusal", message.Merge(first, message.ErrSuperseded, second), message.ErrSuperseded)
	wantEqual(t, "the members of an argument", first.Members, []string{"d", "c"})
}
