package peers

import "time"

// Breaker is a breaker with its methods exported.
type Breaker struct{ b breaker }

func (b *Breaker) Admits() (ok, probe bool)       { return b.b.admits() }
func (b *Breaker) Succeeded() bool                { return b.b.succeeded() }
func (b *Breaker) Failed(took time.Duration) bool { return b.b.failed(took) }
func (b *Breaker) Probed()                        { b.b.probed() }

// Latency is a latency with its methods exported.
type Latency struct{ l latency }

func (l *Latency) Observe(took time.Duration) { l.l.observe(took) }
func (l *Latency) HedgeAfter() time.Duration  { return l.l.hedgeDelay() }
func (l *Latency) Hedged(count int64)         { l.l.hedged.Add(count) }
