// Functions that need the private types of QuickJS. `cc.sh` appends this file to quickjs.c.

_Static_assert(sizeof(JSProperty) == sizeof(JSValue), "values are passed as properties");

// Returns an object with the members of `model`, and takes `values`. Returns undefined, and takes
// nothing, if the shape can't be shared. `model` must have only data properties.
JSValue ms_object_like(JSContext *ctx, JSValueConst model, JSValue *values, int count) {
    JSShape *shape = JS_VALUE_GET_OBJ(model)->shape;
    if (!shape->is_hashed || shape->prop_count != count)
        return JS_UNDEFINED;
    return JS_NewObjectFromShape(ctx, js_dup_shape(shape), JS_CLASS_OBJECT, (JSProperty *)values);
}

// Writes the names that `Object.keys` returns, and returns their number. Returns -1 unless they are
// all the properties of the shape, in its order, and fit `capacity`.
int ms_names(JSContext *ctx, JSValueConst value, JSAtom *names, int capacity) {
    JSObject *object = JS_VALUE_GET_OBJ(value);
    JSShapeProperty *members = get_shape_prop(object->shape);
    int count = object->shape->prop_count;
    if (object->class_id != JS_CLASS_OBJECT || count > capacity)
        return -1;
    for (int at = 0; at < count; at++) {
        JSAtom name = members[at].atom;
        if (name == JS_ATOM_NULL || __JS_AtomIsTaggedInt(name) || !(members[at].flags & JS_PROP_ENUMERABLE))
            return -1;
        JSString *text = ctx->rt->atom_array[name];
        // An index from 2^31 on is not tagged, but is sorted too.
        if (text->atom_type != JS_ATOM_TYPE_STRING || (text->len == 10 && is_digit(string_get(text, 0))))
            return -1;
    }
    for (int at = 0; at < count; at++)
        names[at] = JS_DupAtom(ctx, members[at].atom);
    return count;
}

// Like `JS_GetProperty`, but without a search if the member is at position `at` of the shape.
JSValue ms_member(JSContext *ctx, JSValueConst value, JSAtom name, uint32_t at) {
    JSObject *object = JS_VALUE_GET_OBJ(value);
    JSShapeProperty *members = get_shape_prop(object->shape);
    if (at < (uint32_t)object->shape->prop_count && members[at].atom == name && !(members[at].flags & JS_PROP_TMASK))
        return js_dup(object->prop[at].u.value);
    return JS_GetProperty(ctx, value, name);
}

// The same list as `Class` in src/quickjs/object.rs.
enum { MS_PLAIN, MS_DENSE_ARRAY, MS_BYTES, MS_COLLECTION, MS_BOXED, MS_RAW_JSON, MS_FUNCTION, MS_INSTANCE, MS_OTHER };

int ms_class(JSContext *ctx, JSValueConst value) {
    JSObject *object = JS_VALUE_GET_OBJ(value);
    JSShape *shape = object->shape;
    bool has_usual_prototype = shape->proto == JS_VALUE_GET_OBJ(ctx->class_proto[object->class_id]);
    switch (object->class_id) {
    case JS_CLASS_OBJECT:
        return has_usual_prototype || !shape->proto ? MS_PLAIN : MS_INSTANCE;
    case JS_CLASS_ARRAY:
        return has_usual_prototype && object->fast_array && shape->prop_count == 1 ? MS_DENSE_ARRAY : MS_OTHER;
    case JS_CLASS_UINT8_ARRAY:
        return MS_BYTES;
    case JS_CLASS_MAP: case JS_CLASS_SET: case JS_CLASS_ARRAY_BUFFER: case JS_CLASS_ITERATOR_CONCAT ... JS_CLASS_GENERATOR:
        return MS_COLLECTION;
    case JS_CLASS_STRING: case JS_CLASS_NUMBER: case JS_CLASS_BOOLEAN: case JS_CLASS_BIG_INT:
        return MS_BOXED;
    case JS_CLASS_RAWJSON:
        return MS_RAW_JSON;
    default:
        return JS_IsFunction(ctx, value) ? MS_FUNCTION : MS_OTHER;
    }
}

JSValue ms_latin1(JSContext *ctx, const char *bytes, int length) {
    return js_new_string8_len(ctx, bytes, length);
}

// Returns the characters of a string that is not a rope. `size` gets twice their number, plus 1 if
// they have 16 bits.
const void *ms_characters(JSValueConst value, uint32_t *size) {
    JSString *text = JS_VALUE_GET_STRING(value);
    *size = (uint32_t)text->len << 1 | text->is_wide_char;
    return strv(text);
}

// Takes a string of digits.
JSValue ms_bigint(JSContext *ctx, JSValue digits) {
    return JS_StringToBigIntErr(ctx, digits);
}

// The error of an invalid literal must have no stack yet, or the parser does not add its line.
static JSValue ms_compile_regexp(JSContext *ctx, JSValueConst pattern, JSValueConst flags) {
    bool was_building = ctx->rt->in_build_stack_trace;
    ctx->rt->in_build_stack_trace = true;
    JSValue code = js_compile_regexp(ctx, pattern, flags);
    ctx->rt->in_build_stack_trace = was_building;
    return code;
}

JSContext *ms_new_context(JSRuntime *runtime) {
    JSContext *ctx = JS_NewContext(runtime);
    ctx->compile_regexp = ms_compile_regexp;
    return ctx;
}

// Returns the owner of the next job, or -1 if there is none.
int64_t ms_next_owner(JSContext *ctx) {
    struct list_head *jobs = &ctx->rt->job_list;
    return list_empty(jobs) ? -1 : (int64_t)list_entry(jobs->next, JSJobEntry, link)->owner;
}

// Returns whether a pending promise has a callback of `owner`. One that only settles another promise
// does not count, because `Promise.race` leaves those on its losers.
bool ms_has_callbacks(uint32_t owner) {
    struct list_head *link;
    list_for_each(link, &ms_reactions) {
        JSPromiseReactionData *reaction = list_entry(link, JSPromiseReactionData, ms_link);
        if (reaction->owner != owner || !JS_IsObject(reaction->handler))
            continue;
        JSClassID id = JS_GetClassID(reaction->handler);
        if (id != JS_CLASS_PROMISE_RESOLVE_FUNCTION && id != JS_CLASS_PROMISE_REJECT_FUNCTION)
            return true;
    }
    return false;
}

// Copies the characters of a string to `target`, for `{ ...text }`.
int ms_spread_string(JSContext *ctx, JSValue target, JSValue text) {
    JSValue box = JS_ToObject(ctx, text);
    int status = JS_IsException(box) ? -1 : JS_CopyDataProperties(ctx, target, box, JS_UNDEFINED, false);
    JS_FreeValue(ctx, box);
    return status;
}

// Node.js sorts fewer items than this without a merge.
enum { MS_MERGE_MIN = 64 };

static bool ms_precedes(const ValueSlot *later, const ValueSlot *earlier, struct array_sort_context *order) {
    return js_array_cmp_generic(later, earlier, order) < 0;
}

// Sorts two or more items with the same comparisons as Node.js: it finds the ascending or descending
// run at the start, and inserts each further item by a binary search.
static void ms_insertion_sort(ValueSlot *items, size_t count, struct array_sort_context *order) {
    size_t done = 2;
    bool descends = ms_precedes(&items[1], &items[0], order);
    while (done < count && ms_precedes(&items[done], &items[done - 1], order) == descends)
        done++;
    for (size_t at = 0; descends && at < done / 2; at++)
        exchange_bytes(&items[at], &items[done - 1 - at], sizeof *items);
    for (; done < count; done++) {
        size_t low = 0, high = done;
        while (low < high) {
            size_t middle = (low + high) / 2;
            if (ms_precedes(&items[done], &items[middle], order))
                high = middle;
            else
                low = middle + 1;
        }
        ValueSlot item = items[done];
        memmove(&items[low + 1], &items[low], (done - low) * sizeof item);
        items[low] = item;
    }
}

// A merge sort for arrays. The standard leaves the order open for a comparator such as
// `a < b ? -1 : 1`, which never returns 0, and a quicksort shuffles its ties. Like Node.js, this only
// asks whether a later item precedes an earlier one, and so gives the same order.
void ms_sort(ValueSlot *items, size_t count, struct array_sort_context *order) {
    if (count < MS_MERGE_MIN) {
        if (count > 1)
            ms_insertion_sort(items, count, order);
        return;
    }
    size_t half = count / 2, left = 0, right = half;
    ms_sort(items, half, order);
    ms_sort(items + half, count - half, order);
    ValueSlot *first = js_malloc(order->ctx, half * sizeof *items);
    if (!first) {
        order->exception = 1;
        return;
    }
    memcpy(first, items, half * sizeof *items);
    for (size_t at = 0; left < half; at++)
        items[at] = right < count && ms_precedes(&items[right], &first[left], order) ? items[right++] : first[left++];
    js_free(order->ctx, first);
}
