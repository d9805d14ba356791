<?php
// phpredis answers an error with false, so every result is looked at.

function expect(string $what, array $wanted, array $got): void
{
    if ($wanted !== $got) {
        throw new Exception("$what: " . json_encode($got));
    }
}
