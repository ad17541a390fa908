/* A PKCS#11 module that is SoftHSM2 until a test says otherwise, by files in FOLDER:
 *
 *   logins   gets a line for each PIN that is sent; after five wrong ones the user is locked
 *   login    the number that C_Login answers with
 *   derive   `hang`; or, for one call, `crash` or the number that C_DeriveKey answers with
 *
 * Compiled with -DREAL='"libsofthsm2.so"' -DFOLDER='"..."'. */

#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef unsigned long word;

/* CK_FUNCTION_LIST of version 2.40, and two places in it. */
struct list {
    unsigned char version[2];
    void *functions[68];
};
enum { LOGIN = 18, DERIVE_KEY = 62, PIN_INCORRECT = 0xa0, PIN_LOCKED = 0xa4 };

static struct list *real, own;

static int told(const char *path, char text[16]) {
    FILE *file = fopen(path, "r");
    int found = file && fscanf(file, "%15s", text) == 1;
    if (file) fclose(file);
    return found;
}

static word login(word session, word user, void *pin, word length) {
    word (*next)(word, word, void *, word) = real->functions[LOGIN];
    char text[16];
    if (told(FOLDER "/login", text)) return strtoul(text, NULL, 0);
    FILE *logins = fopen(FOLDER "/logins", "a+");
    int wrong = 0;
    while (fscanf(logins, "%15s", text) == 1) wrong = strcmp(text, "right") ? wrong + 1 : 0;
    word answer = wrong >= 5 ? PIN_LOCKED : next(session, user, pin, length);
    fputs(answer ? "wrong\n" : "right\n", logins);
    fclose(logins);
    return answer;
}

static word derive_key(word session, void *how, word base, void *template, word count, word *key) {
    word (*next)(word, void *, word, void *, word, word *) = real->functions[DERIVE_KEY];
    char text[16];
    if (!told(FOLDER "/derive", text)) return next(session, how, base, template, count, key);
    if (!strcmp(text, "hang")) sleep(600);
    unlink(FOLDER "/derive");
    if (!strcmp(text, "crash")) abort();
    return strtoul(text, NULL, 0);
}

word C_GetFunctionList(struct list **list) {
    word (*next)(struct list **) = dlsym(dlopen(REAL, RTLD_NOW), "C_GetFunctionList");
    puts("Vendors print to standard output.");
    next(&real);
    own = *real;
    own.functions[LOGIN] = login;
    own.functions[DERIVE_KEY] = derive_key;
    *list = &own;
    return 0;
}
