# Loaded before each of Redis' test units, so that one run reports all failures and names all excluded tests.

# A reply that never arrives fails its test. The client reads each reply's type as a single byte.
rename ::redis::redis_safe_read ::redis::read_without_timeout
proc ::redis::redis_safe_read {socket length} {
    if {$length == 1 && [chan pending input $socket] == 0} {
        set timer [after [expr {$::env(REPLY_SECONDS) * 1000}] {set ::has_reply 0}]
        fileevent $socket readable {set ::has_reply 1}
        vwait ::has_reply

        after cancel $timer
        fileevent $socket readable {}
        if {!$::has_reply} {
            error "no reply within $::env(REPLY_SECONDS) s"
        }
    }

    read_without_timeout $socket $length
}

# A failed test can leave blocked clients and unread replies, which would fail the following tests too.
rename test test_without_cleanup
proc test {args} {
    set failures $::num_failed
    set last_client $::redis::id
    uplevel 1 [list test_without_cleanup {*}$args]

    if {$::num_failed > $failures} {
        foreach client [array names ::redis::fd] {
            if {$client > $last_client} {
                catch {::redis::redisHandle$client close}
            }
        }

        catch {[srv client] close}
        lset ::servers end [dict remove [lindex $::servers end] client]
        reconnect
    }
}

# The suite reports a block with an excluded tag in one line, without the names of its tests.
rename send_data_packet send_unnamed_packet
proc send_data_packet {socket status data args} {
    if {$status ne "ignore" || [lindex [info level -1] 0] ni {start_server tags}} {
        return [send_unnamed_packet $socket $status $data {*}$args]
    }

    upvar 1 code block
    foreach {line name} [regexp -all -inline -line {^\s*test .(.*). \{$} $block] {
        send_unnamed_packet $socket ignore "$name: $data"
    }
}

# The subscriptions of an earlier test last until the server notices that their connections have closed.
proc wait_for_no_subscriptions {} {
    wait_for_condition [expr {$::env(REPLY_SECONDS) * 100}] 10 {
        [r pubsub channels] eq {} && [r pubsub shardchannels] eq {} && [r pubsub numpat] == 0
    } else {
        fail "subscriptions have outlived their connections"
    }
}

# The suite's default of one second is too short for a busy machine.
rename wait_for_blocked_clients_count wait_briefly_for_blocked_clients
proc wait_for_blocked_clients_count {count {tries 1000} args} {
    wait_briefly_for_blocked_clients $count $tries {*}$args
}
