package clip_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/internal/clip"
)

func TestTextSplitsNoCharacter(t *testing.T) {
	const text = "a日😀"
	for maxBytes, want := range []string{"", "a", "a", "a", "a日", "a日", "a日", "a日", text, text} {
		if got := clip.Text(text, maxBytes); got != want {
			t.Errorf("%d bytes: got %q, want %q", maxBytes, got, want)
		}
	}
	if got := clip.Text("\x80\x80\x80\x80\x80\x80", 5); len(got) != 5 {
		t.Errorf("got %q of binary data, want 5 bytes", got)
	}
}
