package origin

import (
	"context"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Recalled is what the lessee of a key answers in place of the Loader: see package loadlease.
type Recalled struct {
	Value
	Err     error
	Mark    expiry.Mark
	Private bool

	IsAnswered bool // if false, the caller must load the key itself
	IsNew      bool // its load began after the recall
}

// recall returns the result of Config.Recall, and when that was called.
func (o *Origin) recall(ctx context.Context, keys []string) ([]Recalled, keystate.Instant) {
	began := o.cfg.KeyState.Now()
	return o.cfg.Recall(ctx, keys), began
}

// recallOne returns false unless a lessee has answered.
func (o *Origin) recallOne(ctx context.Context, key string) (a keystate.Answer, ok bool, err error) {
	if o.cfg.Recall == nil {
		return a, false, nil
	}
	recalled, began := o.recall(ctx, []string{key})
	if recalled == nil || !recalled[0].IsAnswered {
		return a, false, nil
	}
	a, err = o.answerRecalled(ctx, key, &recalled[0], began)
	return a, true, err
}

// eachAnswer gets the answer for one of some keys.
type eachAnswer = func(i int, a keystate.Answer, err error)

// recallMany calls each for the keys that lessees answer. It returns the other keys, and the
// callback for them.
func (o *Origin) recallMany(ctx context.Context, keys []string, each eachAnswer) (rest []string, _ eachAnswer) {
	if o.cfg.Recall == nil {
		return keys, each
	}
	recalled, began := o.recall(ctx, keys)
	if recalled == nil {
		return keys, each
	}
	var indices []int
	for i, key := range keys {
		if recalled[i].IsAnswered {
			a, err := o.answerRecalled(ctx, key, &recalled[i], began)
			each(i, a, err)
			continue
		}
		rest = append(rest, key)
		indices = append(indices, i)
	}
	return rest, func(n int, a keystate.Answer, err error) { each(indices[n], a, err) }
}

func (o *Origin) answerRecalled(ctx context.Context, key string, r *Recalled, began keystate.Instant) (keystate.Answer, error) {
	set := settings{mark: r.Mark, private: r.Private}
	if r.IsNew {
		set.began = began
	}
	return o.answer(ctx, key, r.Value, set, r.Err)
}
