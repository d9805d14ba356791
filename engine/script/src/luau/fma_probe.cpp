// build.rs preprocesses this file to learn whether Luau needs -ffp-contract=off.

#if !defined(__x86_64__) || defined(__FMA__) || defined(__FMA4__) || defined(__AVX512F__)
#error "the target may have a fused multiply-add"
#endif
