package availability;

import availability.Clock.Span;
import availability.Stream.Delivery;
import availability.Stream.Send;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The statistics of one stream in one scenario. README.md defines them. */
final class Result {
    final Stream.Kind kind;
    final List<Send> failures = new ArrayList<>();
    private final Span measured;
    private final Map<Integer, Send> acknowledged = new LinkedHashMap<>();
    /** The time of the first delivery of each acknowledged message, in the order of delivery. */
    private final Map<Integer, Double> delivered = new LinkedHashMap<>();
    private int duplicates;

    Result(Stream.Kind kind, Span measured, List<Send> sends, List<Delivery> deliveries) {
        this.kind = kind;
        this.measured = measured;
        for (Send send : sends.stream().filter(one -> one.span().to() >= measured.from()).toList()) {
            if (send.ok()) {
                acknowledged.put(send.sequence(), send);
            } else {
                failures.add(send);
            }
        }
        for (Delivery delivery : deliveries) {
            if (acknowledged.containsKey(delivery.sequence()) && delivered.putIfAbsent(delivery.sequence(), delivery.time()) != null) {
                duplicates++;
            }
        }
    }

    int sends() {
        return acknowledged.size() + failures.size();
    }

    int acknowledged() {
        return acknowledged.size();
    }

    int duplicates() {
        return duplicates;
    }

    List<Send> lost() {
        return acknowledged.values().stream().filter(send -> !delivered.containsKey(send.sequence())).toList();
    }

    List<Send> failuresOutside(List<Span> spans) {
        return failures.stream().filter(send -> spans.stream().noneMatch(send.span()::overlaps)).toList();
    }

    List<Send> outOfOrder() {
        Map<Integer, Integer> highest = new HashMap<>();
        List<Send> late = new ArrayList<>();
        for (int sequence : delivered.keySet()) {
            if (highest.merge(Client.key(sequence), sequence, Math::max) > sequence) {
                late.add(acknowledged.get(sequence));
            }
        }
        return late;
    }

    double longestSendPause() {
        return longest(sendPauses());
    }

    /** The median, over the faults that began at these times, of the longest pause between one fault and the next. */
    double medianSendPause(List<Double> faults) {
        List<Span> pauses = sendPauses();
        double[] each = gaps(faults).stream().skip(1).mapToDouble(fault -> longest(pauses.stream().filter(fault::overlaps).toList())).sorted().toArray();
        return each.length == 0 ? Double.NaN : (each[(each.length - 1) / 2] + each[each.length / 2]) / 2;
    }

    double longestDeliveryPause() {
        return longest(gaps(delivered.values()));
    }

    double longestLatency() {
        return longest(delivered.entrySet().stream().map(first -> new Span(acknowledged.get(first.getKey()).span().from(), first.getValue())).toList());
    }

    private List<Span> sendPauses() {
        return gaps(acknowledged.values().stream().map(send -> send.span().to()).toList());
    }

    /** Splits the measured time at these ascending times. The last gap shows a stream that never resumed. */
    private List<Span> gaps(Iterable<Double> times) {
        List<Span> gaps = new ArrayList<>();
        double previous = measured.from();
        for (double time : times) {
            gaps.add(new Span(previous, time));
            previous = time;
        }
        gaps.add(new Span(previous, measured.to()));
        return gaps;
    }

    private static double longest(List<Span> spans) {
        return spans.stream().mapToDouble(Span::length).max().orElse(Double.NaN);
    }
}
