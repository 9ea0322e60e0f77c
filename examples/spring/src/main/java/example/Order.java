package example;

/** The body of a message, which travels as JSON. */
public record Order(String id, String city) {}
